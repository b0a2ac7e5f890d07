// Part of Dhow's adapter: `dhow refresh` replaces this file.

package spin

import "strings"

// The handlers of the triggers in spin.toml. Set them in init.
var (
	HandleMessage func(topic string, payload []byte) error
	HandleCron    func() error
)

//go:wasmexport handle-message
func handleMessage(payload, payloadLen, topic, topicLen uint32) uint32 {
	name, content := string(load(topic, topicLen)), load(payload, payloadLen)
	resumeGC()
	return finish(HandleMessage(name, content))
}

//go:wasmexport handle-cron-event
func handleCron(uint64) uint32 {
	resumeGC()
	return finish(HandleCron())
}

// finish returns the address of a handler's result.
func finish(err error) uint32 {
	if err == nil {
		return resultArea()
	}
	text, textLen := storeText(strings.ToValidUTF8(err.Error(), "?"))
	return storeWords(1, 0, text, textLen)
}

//go:wasmimport spin-config get-config
func getVariable(name, nameLen, result uint32)

// Variable returns a variable of the component, or "" if spin.toml does not give it one with this name.
func Variable(name string) string {
	suspendGC()
	defer resumeGC()
	result := resultArea()
	address, length := storeText(name)
	getVariable(address, length, result)
	if words := loadWords(result, 3); words[0] == 0 {
		return string(load(words[1], words[2]))
	}
	return ""
}
