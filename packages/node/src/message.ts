/** What a message has beside its data. */

export interface Message {
  /** The id of the Pub/Sub message or the CloudEvent. */
  readonly id: string | undefined;
  /** When Pub/Sub got the message, or the CloudEvent's time. */
  readonly publishTime: Date | undefined;
  /** For a CloudEvent they include `ce-type`, `ce-subject` and so on. */
  readonly attributes: Readonly<Record<string, string | undefined>>;
}

/** As the proxy sends it. */
export interface SentMessage {
  id: string | null;
  publish_time: string | null;
  attributes: Record<string, string>;
}

/** An unwrapped push has its attributes as headers, so their names are in lower case. */
const findName = (attributes: object, name: string | symbol) => (typeof name === "symbol" || name in attributes ? name : name.toLowerCase());

export function readMessage(sent: SentMessage | null): Message {
  const attributes = new Proxy(sent?.attributes ?? {}, {
    get: (target, name) => Reflect.get(target, findName(target, name)),
    has: (target, name) => findName(target, name) in target,
  });
  return { id: sent?.id ?? undefined, publishTime: sent?.publish_time ? new Date(sent.publish_time) : undefined, attributes };
}
