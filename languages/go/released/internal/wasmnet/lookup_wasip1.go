// Part of Dhow's adapter: `dhow refresh` replaces this file.

package wasmnet

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
)

// Numbers of the DNS protocol.
const (
	headerBytes   = 12
	typeA         = 1
	typeAAAA      = 28
	serverFailure = 2
	noSuchName    = 3
)

//go:wasmimport dhow_v1 lookup
func nodeLookup(name string) int32

// lookup asks the node for the addresses of a host. Unlike the cluster's DNS server, the node knows
// the names in network policies and those of Compose services.
func lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	reply, err := readReply(ctx, nodeLookup(host))
	if err != nil {
		return nil, err
	}
	if errno := syscall.Errno(reply[0]); errno == syscall.ENOENT {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	} else if errno != 0 {
		return nil, &net.DNSError{Err: errno.Error(), Name: host, IsTemporary: errno == syscall.EIO}
	}
	var ips []netip.Addr
	for octets := range slices.Chunk(reply[1:], 16) {
		ips = append(ips, netip.AddrFrom16([16]byte(octets)).Unmap())
	}
	return ips, nil
}

// dialResolver gives net.Resolver a connection for one query in the format of DNS over TCP.
func dialResolver(ctx context.Context, _, server string) (net.Conn, error) {
	client, own := net.Pipe()
	go func() {
		defer own.Close()
		// The resolver sends a query with a single write, and its question is not compressed.
		query := make([]byte, 1024)
		length, err := own.Read(query)
		if err != nil {
			return
		}
		if answer := answerAddresses(ctx, query[2:length]); answer != nil {
			own.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...))
		} else if upstream, err := dial(ctx, "tcp", server); err == nil {
			context.AfterFunc(ctx, func() { upstream.Close() })
			upstream.Write(query[:length])
			io.Copy(own, upstream)
		}
	}()
	return client, nil
}

// answerAddresses answers a query from lookup. It returns nil if the query is for other records.
func answerAddresses(ctx context.Context, query []byte) []byte {
	var labels []string
	end := headerBytes
	for ; query[end] != 0; end += 1 + int(query[end]) {
		labels = append(labels, string(query[end+1:][:query[end]]))
	}
	kind := binary.BigEndian.Uint16(query[end+1:])
	if kind != typeA && kind != typeAAAA {
		return nil
	}
	ips, err := lookup(ctx, strings.Join(labels, "."))
	ips = slices.DeleteFunc(ips, func(ip netip.Addr) bool { return ip.Is4() != (kind == typeA) })
	ips = ips[:min(len(ips), 2000)] // More would not fit into a message.
	var code byte
	if failure, ok := errors.AsType[*net.DNSError](err); ok && failure.IsNotFound {
		code = noSuchName
	} else if err != nil {
		code = serverFailure
	}
	// The header has the query's ID, the flags of a recursive answer, and the sizes of the sections.
	answer := []byte{query[0], query[1], 0x81, 0x80 | code, 0, 1, byte(len(ips) >> 8), byte(len(ips)), 0, 0, 0, 0}
	answer = append(answer, query[headerBytes:end+5]...)
	for _, ip := range ips {
		// A record has a pointer to the question's name, a type, a class, a TTL and a length.
		answer = append(answer, 0xc0, headerBytes, 0, byte(kind), 0, 1, 0, 0, 0, 0, 0, byte(ip.BitLen()/8))
		answer = append(answer, ip.AsSlice()...)
	}
	return answer
}
