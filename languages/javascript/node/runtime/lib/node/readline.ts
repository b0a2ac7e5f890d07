// Node's own `readline`.

export {
  clearLine,
  clearScreenDown,
  createInterface,
  cursorTo,
  default,
  emitKeypressEvents,
  Interface,
  moveCursor,
  promises,
} from "ext:deno_node/readline.ts";
