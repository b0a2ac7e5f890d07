// Gives the program a path.

package os

// executable returns a path in the root directory, where programs then find the image's data files.
func executable() (string, error) {
	return "/app.wasm", nil
}
