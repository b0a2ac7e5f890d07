// The hooks of the ports for features that are never on here: telemetry, async hooks, permissions and clusters.

function nothing(): void {}

export {
  nothing as emitDestroy,
  nothing as emitInit,
  nothing as enqueueNodePerformanceEntry,
  nothing as enterAsyncResourceIfActive,
  nothing as executionAsyncId,
  nothing as exitAsyncResourceIfActive,
  nothing as hasNodeObserverForType,
  nothing as newAsyncId,
  nothing as notifyAddressOverrideServing,
  nothing as registerActiveHandle,
  nothing as startOverrideListener,
  nothing as unregisterActiveHandle,
};

export const applyAddressOverride = () => ({ mode: "none" });
export const SERVER_KIND_NODE_HTTP2 = undefined;
export const otelState = {};
export const kPermTokenSink = Symbol("permission");
export const kResistStopPropagation = Symbol("resist");
export const kWeakHandler = Symbol("weak");
export const ownerSymbol = Symbol("owner_symbol");
export const asyncIdSymbol = Symbol("async_id_symbol");
export const symbols = { async_id_symbol: asyncIdSymbol };

export function defaultTriggerAsyncIdScope(
  _id: unknown,
  run: (...args: unknown[]) => unknown,
  ...args: unknown[]
): unknown {
  return run(...args);
}

/** `node:cluster`. */
export default { isPrimary: true };
