package testenv

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/certs"
)

// Authority is a certificate authority (CA) that issues TLS certificates for one test.
type Authority struct {
	t testing.TB
	*certs.Authority
}

// NewAuthority creates a CA in a temporary directory. The CA's certificate is in the file ca.crt.
func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	a, err := certs.OpenAuthority(t.TempDir())
	if err != nil {
		t.Fatalf("make an authority: %v", err)
	}
	return &Authority{t, a}
}

// Issue creates the files NAME.crt and NAME.key, for use by a client or by a server on 127.0.0.1.
func (a *Authority) Issue(name string) {
	a.t.Helper()
	if err := a.Authority.Issue(name, []string{"127.0.0.1"}, 24*time.Hour); err != nil {
		a.t.Fatal(err)
	}
}

// Source returns a certificate source that trusts the CA and presents the certificate NAME.crt. If name is empty, it
// presents no certificate.
func (a *Authority) Source(name string) *certs.Source {
	a.t.Helper()
	files := certs.Files{CA: a.Path("ca.crt")}
	if name != "" {
		files.Cert = a.Path(name + ".crt")
		files.Key = a.Path(name + ".key")
	}
	source, err := certs.Open(files, slog.New(slog.DiscardHandler))
	if err != nil {
		a.t.Fatal(err)
	}
	return source
}

// writeJavaPEM writes a key and its certificate into one PEM file, in the formats that Java programs read, and returns the
// file's path.
func (a *Authority) writeJavaPEM(name string) (path string) {
	a.t.Helper()
	pair, err := tls.LoadX509KeyPair(a.Path(name+".crt"), a.Path(name+".key"))
	if err != nil {
		a.t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		a.t.Fatal(err)
	}
	text := bytes.Join([][]byte{
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}),
	}, nil)
	path = a.Path(name + ".pem")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		a.t.Fatal(err)
	}
	return path
}
