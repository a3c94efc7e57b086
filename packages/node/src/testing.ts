/** The kit for unit tests of handlers. */

export { FakeProxy, type FakeProxyOptions } from "./fake.js";
export { mayFail } from "./play.js";
export { rehearse, type RehearseOptions, type Rehearsed } from "./rehearsal.js";
