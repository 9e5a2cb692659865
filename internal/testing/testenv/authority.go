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

// Authority issues certificates for one test.
type Authority struct {
	t testing.TB
	*certs.Authority
}

// NewAuthority returns an authority whose own certificate is in ca.crt.
func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	a, err := certs.OpenAuthority(t.TempDir())
	if err != nil {
		t.Fatalf("make an authority: %v", err)
	}
	return &Authority{t, a}
}

// Issue makes NAME.crt and NAME.key for a server on 127.0.0.1 or a client.
func (a *Authority) Issue(name string) {
	a.t.Helper()
	if err := a.Authority.Issue(name, []string{"127.0.0.1"}, 24*time.Hour); err != nil {
		a.t.Fatal(err)
	}
}

// Source has the certificate NAME.crt, or none without a name, and trusts the authority.
func (a *Authority) Source(name string) *certs.Source {
	a.t.Helper()
	files := certs.Files{CA: a.Path("ca.crt")}
	if name != "" {
		files.Cert, files.Key = a.Path(name+".crt"), a.Path(name+".key")
	}
	source, err := certs.Open(files, slog.New(slog.DiscardHandler))
	if err != nil {
		a.t.Fatal(err)
	}
	return source
}

// forJava writes key and certificate into one file, in the forms that Java's programs read.
func (a *Authority) forJava(name string) (path string) {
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
