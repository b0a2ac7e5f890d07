// A stream that is set up at its first use. Express makes a hash for each answer, and does not use it as a stream.

import port from "ext:deno_node/internal/streams/lazy_transform.js";
import type { Transform } from "node:stream";

export const LazyTransform: typeof Transform = port;
