// Replaces `hono/adapter`, whose `env` returns no variables on a runtime that it does not know.

import { process } from "../runtime/process.js";

export const env = (): object => process.env;
export const getRuntimeKey = (): string => "other";
