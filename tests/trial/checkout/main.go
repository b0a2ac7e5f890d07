// Command checkout is the tills' program in the trial: an ordinary server that records sales in SQLite.
//
//	/append   records the body as a sale
//	/rows     checks the database, and lists the sales
//	/catalog  returns the checksum of the image's file catalog.bin
//	/ready    succeeds unless the printer is jammed
//	/version  returns the variable VERSION
//	/label    returns the variable LABEL
//
// DATA is the database's folder, and TILL the device's name. A higher SCHEMA rebuilds a table. If DEFECT, SETTING or
// TILL_SETTING is "crash", the program exits. With "errors", everything but the last three paths fails.
// The files printer.jammed and drawer.jammed in DATA stand for broken hardware, without which no sale succeeds.
// With reading.jammed, it accepts connections and does not read them. With answer.jammed, it answers no sale, and with
// body.jammed it cuts each answer to a sale short. The probe has a port of its own, and notices none of these three.
package main

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// warmUp stands for the work that a real server does before it listens.
const warmUp = 2 * time.Second

func main() {
	time.Sleep(warmUp)
	if hasDefect("crash") {
		log.Fatal("a planted defect")
	}
	schema, err := strconv.Atoi(os.Getenv("SCHEMA"))
	if err != nil {
		log.Fatal("reading SCHEMA: ", err)
	}
	sales, err := openSales(filepath.Join(os.Getenv("DATA"), "sales.db"), schema)
	if err != nil {
		log.Fatal("opening the database: ", err)
	}
	handle("/label", func(string) (string, error) { return os.Getenv("LABEL"), nil })
	handle("/version", func(string) (string, error) { return os.Getenv("VERSION"), nil })
	handle("/ready", func(string) (string, error) { return "", check("printer") })
	if hasDefect("errors") {
		handle("/", func(string) (string, error) { return "", errors.New("a planted defect") })
	} else {
		handle("/rows", func(string) (string, error) { return sales.list() })
		handle("/catalog", func(string) (string, error) { return checksum("catalog.bin") })
		handle("/append", func(line string) (string, error) { return "", sell(sales, line) })
	}
	customers, err := net.Listen("tcp", ":8080")
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(http.ListenAndServe(":8090", nil)) }()
	log.Fatal(http.Serve(jammingListener{customers}, http.HandlerFunc(serveCustomer)))
}

func sell(sales *salesDB, line string) error {
	if till := os.Getenv("TILL"); !strings.Contains(line, " "+till+" ") {
		return fmt.Errorf("this device has the settings of %q", till)
	}
	if err := errors.Join(check("printer"), check("drawer")); err != nil {
		return err
	}
	return sales.add(line)
}

func checksum(path string) (string, error) {
	content, err := os.ReadFile(path)
	return fmt.Sprint(crc32.ChecksumIEEE(content)), err
}

func check(part string) error {
	if _, err := os.Stat(filepath.Join(os.Getenv("DATA"), part+".jammed")); err == nil {
		return fmt.Errorf("the %s is jammed", part)
	}
	return nil
}

func hasDefect(name string) bool {
	return os.Getenv("DEFECT") == name || os.Getenv("SETTING") == name || os.Getenv("TILL_SETTING") == name
}

func handle(path string, respond func(body string) (string, error)) {
	http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if text, err := respond(string(body)); err != nil {
			log.Print(r.URL.Path, ": ", err)
			http.Error(w, err.Error(), http.StatusInternalServerError)
		} else {
			fmt.Fprint(w, text)
		}
	})
}
