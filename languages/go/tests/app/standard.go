package main

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	_ "github.com/lib/pq" // This version does not compile for WASI by itself.
)

// Zones must load before main.
var berlin = must(time.LoadLocation("Europe/Berlin"))

// useStandardLibrary checks what the build's overlay adds.
func useStandardLibrary() object {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	defer signal.Stop(signals)
	check(syscall.Kill(os.Getpid(), syscall.SIGUSR1))
	return object{
		"tcp":        connectsToItself(),
		"udp":        exchangesDatagrams("udp4") && exchangesDatagrams("udp"),
		"signals":    <-signals == syscall.SIGUSR1,
		"preemption": sharesTheThread() && iteratesBesideLockedThread(),
		"profiler":   profilerSleeps(),
		"time zones": time.Unix(0, 0).In(berlin).Hour() == 1,
	}
}

func connectsToItself() bool {
	listener := must(net.Listen("tcp4", "localhost:0"))
	address := listener.Addr().String()
	client := must(net.Dial("tcp", address)).(*net.TCPConn)
	defer client.Close()
	server := must(listener.Accept())
	defer server.Close()
	guard := net.Dialer{Control: func(network, to string, _ syscall.RawConn) error { return errors.New(network + " " + to) }}
	_, guarded := guard.Dial("tcp", address)
	check(errors.Join(listener.Close(), client.SetKeepAlive(true), client.SetNoDelay(true), client.CloseWrite()))
	check(client.SetReadDeadline(time.Now().Add(time.Millisecond)))
	_, late := client.Read(make([]byte, 1))
	_, refused := net.Dial("tcp", address)
	return len(must(io.ReadAll(server))) == 0 && server.RemoteAddr().String() == client.LocalAddr().String() &&
		errors.Unwrap(guarded).Error() == "tcp4 "+address && os.IsTimeout(late) && errors.Is(refused, syscall.ECONNREFUSED)
}

func exchangesDatagrams(network string) bool {
	server := must(net.ListenUDP(network, nil))
	defer server.Close()
	client := must(net.DialUDP("udp", nil, &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: server.LocalAddr().(*net.UDPAddr).Port}))
	defer client.Close()
	buffer := make([]byte, 9)
	must(client.Write([]byte("ping")))
	length, from, err := server.ReadFrom(buffer)
	check(err)
	must(server.WriteTo(append(buffer[:length], '!'), from))
	return string(buffer[:must(client.Read(buffer))]) == "ping!" && from.String() == client.LocalAddr().String()
}

// describePod checks what only a Pod has.
func describePod(http.ResponseWriter, *http.Request) any {
	_, missing := net.LookupHost("missing.default.svc.cluster.local.")
	_, records, err := net.DefaultResolver.LookupSRV(context.Background(), "http", "tcp", "go-app")
	check(err)
	own := must(net.LookupIP(must(os.Hostname())))[0]
	// The volume at /data must not get this file.
	check(os.WriteFile("/database", nil, 0o666))
	_, misplaced := os.Stat("/data/base")
	// Libraries wrap this function.
	check(must(http.DefaultTransport.(*http.Transport).DialContext(context.Background(), "tcp", "go-app:80")).Close())
	return object{
		"service":    must(http.Get("http://go-app/healthz")).StatusCode == http.StatusOK,
		"dns":        missing.(*net.DNSError).IsNotFound && records[0].Port == 80,
		"interfaces": slices.ContainsFunc(must(net.InterfaceAddrs()), func(a net.Addr) bool { return a.(*net.IPNet).IP.Equal(own) }),
		"refusals":   lacksSystemCalls() && limitsWatches(),
		"paths":      os.IsNotExist(misplaced),
	}
}

// awaitStop sends one line at once, and another one after SIGTERM.
func awaitStop(w http.ResponseWriter, r *http.Request) any {
	stopping, reset := signal.NotifyContext(r.Context(), syscall.SIGTERM)
	defer reset()
	io.WriteString(w, "waiting\n")
	w.(http.Flusher).Flush()
	<-stopping.Done()
	return "stopped"
}
