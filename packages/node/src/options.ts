/** The options of `once` for a function. A unit test of the CLI generates the members from its flags. */

/** The keys of `routes.toml` that a function can have. A time is a string such as "30d". */
export interface RouteOptions {
  consumer: string;
  key?: string | readonly string[];
  keyFallback?: string | readonly string[];
  serialize?: string | readonly string[];
  serializeFallback?: string | readonly string[];
  newest?: string;
  newestFallback?: string;
  supersede?: boolean;
  sharedConsumer?: boolean;
  compare?: string | readonly string[];
  payloadCheck?: "off" | "alert" | "refuse";
  hashKeys?: boolean;
  lease?: string;
  timeLimit?: string;
  ttl?: string;
  wait?: string;
  publish?: string | readonly string[];
  maxFailures?: number;
  omitErrors?: boolean;
}
