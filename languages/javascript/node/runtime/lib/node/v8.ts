// Upstream's `v8`, whose statistics are zeros.

import v8 from "__wasm_rquickjs_builtin/upstream/v8";
import { refused } from "../unsupported.js";

export * from "__wasm_rquickjs_builtin/upstream/v8";

const { heap_size_limit } = v8.getHeapStatistics();

function getHeapStatistics(): Record<string, number> {
  const { rss, heapTotal, heapUsed, external } = process.memoryUsage();
  return {
    total_heap_size: heapTotal,
    total_physical_size: rss,
    total_available_size: heap_size_limit - heapUsed,
    used_heap_size: heapUsed,
    heap_size_limit,
    external_memory: external,
  };
}

export default Object.assign(v8, {
  getHeapCodeStatistics: refused("v8.getHeapCodeStatistics"),
  getHeapStatistics,
});
