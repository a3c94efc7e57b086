/** The options of `once` for a function. A unit test of the CLI generates the members from its flags. */

/** The keys of `routes.toml` that a function can have. A time is a string such as "30d". */
export interface RouteOptions {
