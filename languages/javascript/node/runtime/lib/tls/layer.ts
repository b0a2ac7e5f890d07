// A socket that takes over another stream, and has its addresses and settings.

import net from "node:net";
import type { Duplex } from "node:stream";

export type Done = (error?: Error | null) => void;

export abstract class Layer extends net.Socket {
  declare connecting: boolean;
  declare _parent: net.Socket | null;
  /** Restarts the time of `setTimeout`. */
  declare _unrefTimer: () => void;
  protected transport: Duplex;
  protected counts = { bytesRead: 0, bytesWritten: 0 };

  constructor(transport: Duplex, options: net.SocketConstructorOpts) {
    super(options);
    this.transport = transport;
    this._parent = transport instanceof net.Socket ? transport : null;
    this.connecting = this._parent?.pending ?? false;
    transport.on("connect", () => {
      this.connecting = false;
      this._unrefTimer();
    });
    for (const event of ["lookup", "connect", "ready"])
      transport.on(event, (...values) => this.emit(event, ...values));
    transport.on("error", (error) => this.destroy(error));
  }

  /** Takes the transport's bytes, or null at their end. Returns whether it wants more. */
  protected abstract receive(bytes: Buffer | null): boolean;

  protected takeOver(): void {
    const { transport } = this;
    if (this._parent) {
      // As in Node.js, the socket's own listeners, pipes and encoding see nothing from here on.
      transport.push = (bytes) => this.receive(bytes);
      while (transport.readableLength > 0)
        this.receive(Buffer.from(transport.read()));
    } else {
      transport.on("data", (bytes) => this.receive(bytes) || transport.pause());
      transport.on("end", () => this.receive(null));
    }
    if (transport.destroyed || transport.readableEnded) this.receive(null);
    else this.pull();
  }

  protected pull(): void {
    if (this._parent) this._parent._read(0);
    else this.transport.resume();
  }

  destroy(error?: Error, ...rest: []): this {
    this.setTimeout(0);
    return super.destroy(error, ...rest);
  }

  _destroy(error: Error | null, done: Done): void {
    this.connecting = false;
    this.transport.destroy();
    done(error);
    setImmediate(() => this.emit("close", Boolean(error)));
  }

  address(): ReturnType<net.Socket["address"]> {
    return this._parent?.address() ?? {};
  }

  static {
    const define = (name: string, get: (layer: Layer) => unknown): void => {
      Object.defineProperty(Layer.prototype, name, {
        configurable: true,
        get() {
          return get(this);
        },
      });
    };
    define("pending", (layer) => layer.connecting || layer.destroyed);
    define("bufferSize", (layer) => layer.writableLength);
    for (const name of ["bytesRead", "bytesWritten"] as const)
      define(name, (layer) => layer.counts?.[name]);
    for (const name of [
      "localAddress",
      "localFamily",
      "localPort",
      "remoteAddress",
      "remoteFamily",
      "remotePort",
    ] as const)
      define(name, (layer) => layer._parent?.[name]);
    for (const name of [
      "connect",
      "ref",
      "unref",
      "setKeepAlive",
      "setNoDelay",
    ] as const)
      Layer.prototype[name] = function (this: Layer, ...values: unknown[]) {
        if (this._parent)
          Reflect.apply(this._parent[name], this._parent, values);
        return this;
      };
  }
}
