// Lists ConfigMaps with client-go's default settings, and prints the milliseconds that each list took until it was
// decoded. `dhow-benches api` runs it.
package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"time"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

// replay answers every request with the server's first response, so that a list takes only the client's time.
type replay struct {
	server http.RoundTripper
	first  *http.Response
	body   []byte
}

func (r *replay) RoundTrip(request *http.Request) (*http.Response, error) {
	if r.first == nil {
		// With this header, the transport leaves the body compressed.
		request = request.Clone(request.Context())
		request.Header.Set("Accept-Encoding", "gzip")
		first, err := r.server.RoundTrip(request)
		if err != nil {
			return nil, err
		}
		defer first.Body.Close()
		if r.body, err = io.ReadAll(first.Body); err != nil {
			return nil, err
		}
		r.first = first
	}
	body, err := gzip.NewReader(bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	response := *r.first
	response.Body = body
	return &response, nil
}

func main() {
	// A negative rate turns off the client's own throttling.
	config := rest.Config{QPS: -1}
	flag.StringVar(&config.Host, "server", "", "the API server's URL")
	flag.StringVar(&config.BearerToken, "token", "", "a bearer token")
	ca := flag.String("ca", "", "the CA's certificate as PEM")
	lists := flag.Int("lists", 5, "the number of measured lists")
	items := flag.Int("items", 0, "the least number of items that a list must have")
	flag.BoolVar(&config.DisableCompression, "plain", false, "ask for no compression")
	replays := flag.Bool("replay", false, "decompress and decode the first response again, without the server")
	flag.Parse()
	if *replays {
		config.Wrap(func(server http.RoundTripper) http.RoundTripper { return &replay{server: server} })
	}
	config.CAData = []byte(*ca)
	client, err := corev1.NewForConfig(&config)
	if err != nil {
		log.Fatal(err)
	}
	// The first list opens the connection and is not measured.
	for round := range *lists + 1 {
		begun := time.Now()
		list, err := client.ConfigMaps("default").List(context.Background(), meta.ListOptions{})
		took := time.Since(begun)
		if err != nil {
			log.Fatal(err)
		}
		if len(list.Items) < *items {
			log.Fatalf("the list has %d of %d items", len(list.Items), *items)
		}
		if round > 0 {
			fmt.Println(took.Seconds() * 1e3)
		}
	}
}
