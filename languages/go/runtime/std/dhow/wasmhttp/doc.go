// Part of Dhow's adapter: `dhow refresh` replaces this file.

// Package wasmhttp connects net/http to the node, in a module that the standard Go compiler builds.
//
// A handler has no sockets. The package therefore uses the HTTP interfaces that Spin defines for
// such modules, which pass whole requests and responses through the module's memory.
package wasmhttp
