package config

import (
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/server/internal/allowlist"
)

// HTTP holds the settings for transactions over HTTP.
type HTTP struct {
	// Allow is a comma-separated list of the URL prefixes that branches may use. If it is empty, transactions over HTTP
	// are disabled.
	Allow string
	// SecretFile contains the secrets for signing calls to participants, one per line.
	SecretFile string
	// CAFile, CertFile and KeyFile configure TLS for calls to https URLs. See Secure for their meaning.
	CAFile, CertFile, KeyFile string
	// KeyRetention is how long the idempotency key of a begin request is kept after its transaction's timeout.
	KeyRetention time.Duration
}

func (h *HTTP) settings() []Setting {
	return []Setting{
		{"http.allow", "comma-separated prefixes of the URLs that the server may call for branches, such as http://stock:8080/tcc/; " +
			"empty turns transactions over HTTP off (docs/http.md)", asList(&h.Allow), nil},
		{"http.secret-file", "file with the secrets for signing the server's calls to HTTP branches, one on each line", asText(&h.SecretFile), nil},
		{"http.ca-file", "CA certificates, in PEM, for verifying HTTPS participants; default: the system's", asText(&h.CAFile), nil},
		{"http.cert-file", "certificate to present to https participants, in PEM", asText(&h.CertFile), nil},
		{"http.key-file", "the private key of http.cert-file, in PEM", asText(&h.KeyFile), nil},
		{"http.key-retention", "how long the idempotency key of a begin request is kept after its transaction's timeout", asDuration(&h.KeyRetention), nil},
	}
}

func (h *HTTP) validate() error {
	_, err := allowlist.Parse(h.Allow)
	switch {
	case err != nil:
		return fmt.Errorf("http.allow: %w", err)
	case h.Allow != "" && h.SecretFile == "":
		return errors.New("http.secret-file is missing: the server signs its calls with it; make one with openssl rand -hex 32")
	case (h.CertFile == "") != (h.KeyFile == ""):
		return errors.New("http.cert-file and http.key-file belong together: set both, or neither")
	case h.KeyRetention < 0:
		return fmt.Errorf("http.key-retention %v: want 0 or more", h.KeyRetention)
	}
	return nil
}
