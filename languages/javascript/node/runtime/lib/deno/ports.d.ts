// The ports that `make/deno.mjs` takes have no types.

declare module "ext:deno_node/*";
