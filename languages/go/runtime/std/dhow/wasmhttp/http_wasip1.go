// Part of Dhow's adapter: `dhow refresh` replaces this file.

package wasmhttp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"
	_ "time/tzdata" // A container has no time zone files.
)

// The names of the interfaces' enum values.
var (
	methods  = []string{"GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS"}
	failures = []string{"success", "destination not allowed", "invalid URL", "request error", "runtime error", "too many requests"}
)

var handler http.Handler

// Handle makes h serve all requests, and http.DefaultTransport send through the node. Call it in init.
func Handle(h http.Handler) {
	handler = h
	// A clone of the transport keeps this function, but not the protocols.
	refuse := func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("a handler has no sockets: use http.DefaultTransport itself, or Dhow's template `http`")
	}
	standard := &http.Transport{DialContext: refuse}
	standard.RegisterProtocol("http", transport{})
	standard.RegisterProtocol("https", transport{})
	http.DefaultTransport = standard
	suspendGC()
}

//go:wasmexport handle-http-request
func handleRequest(method, uri, uriLen, headers, headersLen, _, _, _, body, bodyLen uint32) uint32 {
	target, content := string(load(uri, uriLen)), load(body, bodyLen)
	request := &http.Request{
		Method:        methods[method],
		RequestURI:    target,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        loadHeaders(headers, headersLen),
		Body:          io.NopCloser(bytes.NewReader(content)),
		ContentLength: int64(len(content)),
	}
	request.Host = request.Header.Get("Host")
	request.Header.Del("Host")
	request.RemoteAddr = request.Header.Get("Dhow-Client-Addr")
	request.Header.Del("Dhow-Client-Addr")
	// This also frees the previous response.
	clear(buffers)

	resumeGC()
	response := &recorder{header: http.Header{}}
	var err error
	if request.URL, err = url.ParseRequestURI(target); err != nil {
		http.Error(response, "invalid request target", http.StatusBadRequest)
	} else {
		handler.ServeHTTP(response, request)
	}
	suspendGC()

	content = response.body.Bytes()
	if _, isSet := response.header["Content-Type"]; !isSet && len(content) > 0 {
		response.header.Set("Content-Type", http.DetectContentType(content))
	}
	headers, headersLen = storeHeaders(response.header)
	status := uint32(cmp.Or(response.status, http.StatusOK))
	return storeWords(status, some, headers, headersLen, some, store(content), uint32(len(content)))
}

// recorder is an http.ResponseWriter that buffers the response.
type recorder struct {
	status int
	header http.Header
	body   bytes.Buffer
}

func (r *recorder) Header() http.Header {
	return r.header
}

func (r *recorder) WriteHeader(status int) {
	if r.status == 0 && status >= http.StatusOK {
		r.status = status
	}
}

func (r *recorder) Write(content []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	return r.body.Write(content)
}

//go:wasmimport wasi-outbound-http request
func sendRequest(method, uri, uriLen, headers, headersLen, params, paramsLen, hasBody, body, bodyLen, result uint32)

// transport is an http.RoundTripper. All goroutines wait while it sends a request.
type transport struct{}

func (transport) RoundTrip(request *http.Request) (*http.Response, error) {
	var content []byte
	if request.Body != nil {
		defer request.Body.Close()
		var err error
		if content, err = io.ReadAll(request.Body); err != nil {
			return nil, err
		}
	}
	method := slices.Index(methods, cmp.Or(request.Method, http.MethodGet))
	if method < 0 {
		return nil, fmt.Errorf("unsupported method %q", request.Method)
	}

	if err := request.Context().Err(); err != nil {
		return nil, err
	}
	header := request.Header.Clone()
	if _, isSet := header["User-Agent"]; !isSet {
		header.Set("User-Agent", "Go-http-client/1.1")
	}

	suspendGC()
	defer resumeGC()
	defer clear(buffers)
	uri := []byte(request.URL.String())
	headers, headersLen := storeHeaders(header)
	// http.Client follows redirects itself, with its cookie jar and CheckRedirect.
	options, optionsLen := storeHeaders(http.Header{"dhow-redirect": {"manual"}})
	result := storeWords(make([]uint32, 8)...)
	sendRequest(uint32(method), store(uri), uint32(len(uri)), headers, headersLen, options, optionsLen,
		some, store(content), uint32(len(content)), result)
	if deadline, isSet := request.Context().Deadline(); isSet && time.Now().After(deadline) {
		return nil, context.DeadlineExceeded
	}

	// The words are: failed, status or failure, has headers, headers, their number, has body, body, its length.
	words := loadWords(result, 8)
	if words[0] != 0 {
		return nil, fmt.Errorf("the node reports: %s", failures[words[1]])
	}
	status, content := int(words[1]), load(words[6], words[7])
	return &http.Response{
		Status:        fmt.Sprintf("%d %s", status, http.StatusText(status)),
		StatusCode:    status,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        loadHeaders(words[3], words[4]),
		Body:          io.NopCloser(bytes.NewReader(content)),
		ContentLength: int64(len(content)),
		Request:       request,
	}, nil
}
