globalThis.preloaded = await "imported";
