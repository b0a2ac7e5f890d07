// Resolves host names, and lists the Pod's own addresses.

package net

import (
	"context"
	"dhow/node"
	"os"
	"slices"
	"syscall"
)

//go:wasmimport dhow_v1 lookup
func nodeLookup(name string) int32

// lookupIP asks the node, unless the program has its own DNS server. Unlike the cluster's DNS server, the node knows the
// names in network policies and those of Compose services.
func (r *Resolver) lookupIP(ctx context.Context, network, host string) ([]IPAddr, error) {
	if r != nil && r.Dial != nil {
		return r.lookupIPByDNS(ctx, network, host)
	}
	found, _ := goLookupIPFiles(host)
	if len(found) == 0 {
		reply, err := node.Reply(ctx, nodeLookup(host))
		if err != nil {
			return nil, newDNSError(mapErr(err), host, "")
		}
		if errno := syscall.Errno(reply[0]); errno != 0 && errno != syscall.ENOENT {
			return nil, &DNSError{Err: errno.Error(), Name: host, IsTemporary: errno == syscall.EIO}
		}
		for ip := range slices.Chunk(reply[1:], IPv6len) {
			found = append(found, IPAddr{IP: ip})
		}
	}
	if version := ipVersion(network); version != 0 {
		found = slices.DeleteFunc(found, func(a IPAddr) bool { return (a.IP.To4() != nil) != (version == '4') })
	}
	if len(found) == 0 {
		return nil, newDNSError(errNoSuchHost, host, "")
	}
	return found, nil
}

func (r *Resolver) lookupHost(ctx context.Context, host string) (texts []string, err error) {
	found, err := r.lookupIP(ctx, "ip", host)
	for _, address := range found {
		texts = append(texts, address.String())
	}
	return texts, err
}

const loopbackIndex = 1

func interfaceTable(index int) ([]Interface, error) {
	all := []Interface{
		{Index: loopbackIndex, MTU: 65536, Name: "lo", Flags: FlagUp | FlagRunning | FlagLoopback},
		{Index: loopbackIndex + 1, MTU: 1500, Name: "eth0", Flags: FlagUp | FlagRunning},
	}
	return slices.DeleteFunc(all, func(i Interface) bool { return index != 0 && i.Index != index }), nil
}

// interfaceAddrTable returns the addresses of one interface, or of all. The Pod's are in /etc/hosts.
func interfaceAddrTable(of *Interface) (addresses []Addr, err error) {
	if of == nil || of.Index == loopbackIndex {
		addresses = append(addresses, &IPNet{IP: IPv4(127, 0, 0, 1), Mask: CIDRMask(8, 32)})
	}
	name, err := os.Hostname()
	own, _ := goLookupIPFiles(name)
	for _, address := range own {
		bits := 8 * IPv6len
		if address.IP.To4() != nil {
			bits = 8 * IPv4len
		}
		if (of == nil || of.Index != loopbackIndex) && !address.IP.IsLoopback() {
			addresses = append(addresses, &IPNet{IP: address.IP, Mask: CIDRMask(bits, bits)})
		}
	}
	return addresses, err
}
