// Makes the node's certificate authorities the system's.

package x509

import (
	"context"
	"dhow/node"
	"errors"
	"os"
)

//go:wasmimport dhow_v1 ca_bundle
func caBundle() int32

func loadSystemRoots() (*CertPool, error) {
	if os.Getenv("SSL_CERT_FILE") != "" || os.Getenv("SSL_CERT_DIR") != "" {
		return loadRootsFromFiles()
	}
	// Pods mount further authorities there, as they do for a program on Linux.
	certDirectories = []string{"/etc/ssl/certs"}
	roots, err := loadRootsFromFiles()
	if err != nil {
		return nil, err
	}
	bundle, err := node.Reply(context.Background(), caBundle())
	if roots.AppendCertsFromPEM(bundle); err == nil && roots.len() == 0 {
		println("crypto/x509: the node has no CA bundle; set SSL_CERT_FILE to verify TLS servers")
	}
	if err != nil {
		return nil, errors.New("reading the node's CA bundle: " + err.Error())
	}
	return roots, nil
}
