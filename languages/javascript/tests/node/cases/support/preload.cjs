globalThis.preloaded = "required";
