// Lists ConfigMaps with client-go's default settings, and prints the milliseconds that each list took until it was
// decoded. `dhow-benches api` runs it.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"time"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

func main() {
	// A negative rate turns off the client's own throttling.
	config := rest.Config{QPS: -1}
	flag.StringVar(&config.Host, "server", "", "the API server's URL")
	flag.StringVar(&config.BearerToken, "token", "", "a bearer token")
	ca := flag.String("ca", "", "the CA's certificate as PEM")
	lists := flag.Int("lists", 5, "the number of measured lists")
	items := flag.Int("items", 0, "the least number of items that a list must have")
	flag.Parse()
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
