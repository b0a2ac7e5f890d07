// Part of Dhow's adapter: `dhow refresh` replaces this file.

package spin

import "errors"

var httpFailures = []string{"success", "destination not allowed", "invalid URL", "request error", "no response", "too many requests"}

//go:wasmimport wasi-outbound-http request
func sendRequest(method, uri, uriLen, headers, headersLen, params, paramsLen, hasBody, body, bodyLen, result uint32)

// Post sends a request and returns the response's status. It follows no redirect. The node waits up to
// 60 s for the connection, and 600 s for the response.
func Post(url string, header map[string]string, body []byte) (int, error) {
	const post, some = 1, 1
	suspendGC()
	defer resumeGC()
	result := resultArea()
	uri, uriLen := storeText(url)
	options := storePairs(map[string]string{"dhow-redirect": "manual"})
	sendRequest(post, uri, uriLen, storePairs(header), uint32(len(header)), options, 1,
		some, store(body), uint32(len(body)), result)
	words := loadWords(result, 2)
	if words[0] != 0 {
		return 0, errors.New(httpFailures[words[1]])
	}
	return int(words[1]), nil
}

func storePairs(pairs map[string]string) uint32 {
	var words []uint32
	for name, value := range pairs {
		words = append(words, store([]byte(name)), uint32(len(name)), store([]byte(value)), uint32(len(value)))
	}
	return storeWords(words...)
}
