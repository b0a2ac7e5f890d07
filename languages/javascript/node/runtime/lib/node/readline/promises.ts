// Node's own `readline/promises`.

export {
  createInterface,
  default,
  Interface,
  Readline,
} from "ext:deno_node/readline/promises.ts";
