package certs

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
)

// Depending on timing, net/http returns any of these errors when an HTTP/2 server rejects a client that has no
// certificate.
func TestRemedyForAMissingClientCertificate(t *testing.T) {
	registry := Other{Name: "the registry", Encrypt: "use TLS", Own: "cert-file"}
	for _, text := range []string{
		"remote error: tls: certificate required",
		"write: broken pipe",
		"write: connection reset by peer",
		"http2: client conn could not be established",
	} {
		assert.Contains(t, registry.Remedy(errors.New(text)), "set cert-file", text)
	}
	assert.Empty(t, registry.Remedy(errors.New("connect: connection refused")))
}
