package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (a *Authority) pair(t *testing.T, name string) []tls.Certificate {
	pair, err := tls.LoadX509KeyPair(a.Path(name+".crt"), a.Path(name+".key"))
	require.NoError(t, err)
	return []tls.Certificate{pair}
}

func (a *Authority) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.certificate)
	return pool
}

// For each cause of a failed handshake, the errors of both the client and the server include a remedy.
func TestBothEndsSayWhatToDo(t *testing.T) {
	t.Parallel()
	a, other := authority(t), authority(t)
	require.NoError(t, a.Issue("good", []string{"127.0.0.1"}, time.Hour))
	require.NoError(t, a.Issue("expired", []string{"127.0.0.1"}, -time.Minute))
	require.NoError(t, a.Issue("elsewhere", []string{"tc.internal"}, time.Hour))
	require.NoError(t, other.Issue("foreign", []string{"127.0.0.1"}, time.Hour))
	const unaccepted = "the client does not accept this server's certificate"
	for name, c := range map[string]struct {
		server, client []tls.Certificate
		near, far      string // expected in the client's and the server's errors
		other          string // expected in the client's remedy for a third-party server
	}{
		"foreign server":  {other.pair(t, "foreign"), a.pair(t, "good"), "name the authority that issued the server's", unaccepted, "in db.ca"},
		"expired server":  {a.pair(t, "expired"), a.pair(t, "good"), "the server's certificate expired at", unaccepted, "renew the certificate of the database"},
		"misnamed server": {a.pair(t, "elsewhere"), a.pair(t, "good"), "connect by a name in the server's certificate", unaccepted, "connect by a name in the certificate of the database"},
		"nameless client": {a.pair(t, "good"), nil, "the server admits only clients with a certificate", "give the client a certificate", "set db.cert"},
		"foreign client":  {a.pair(t, "good"), other.pair(t, "foreign"), "the server does not know the authority of this client's", "add its authority there", "set db.cert"},
		"expired client":  {a.pair(t, "good"), a.pair(t, "expired"), "renew this client's certificate", "the client's certificate expired at", "set db.cert"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			defer l.Close()
			far := make(chan error, 1)
			go func() {
				nc, err := l.Accept()
				if err != nil {
					far <- err
					return
				}
				defer nc.Close()
				far <- tls.Server(nc, &tls.Config{Certificates: c.server, ClientCAs: a.pool(), ClientAuth: tls.RequireAndVerifyClientCert}).Handshake()
			}()
			// Make the client send its certificate even if the server does not list the certificate's authority.
			own := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				if c.client == nil {
					return new(tls.Certificate), nil
				}
				return &c.client[0], nil
			}
			nc, err := Dial(t.Context(), new(net.Dialer), &tls.Config{RootCAs: a.pool(), GetClientCertificate: own}, "tcp", l.Addr().String())
			if err == nil { // with TLS 1.3, a rejection of the client shows up only in the first read
				defer nc.Close()
				_, err = io.ReadAll(nc)
			}
			require.ErrorContains(t, err, c.near)
			var explained *Error
			require.ErrorAs(t, err, &explained)
			require.ErrorContains(t, ExplainClient(<-far), c.far)
			require.Contains(t, Other{"the database", "", "db.ca", "db.cert"}.Remedy(explained.cause), c.other)
		})
	}
}

func TestTheEndOfACertificateIsAnnounced(t *testing.T) {
	t.Parallel()
	a := authority(t)
	var log bytes.Buffer
	use := func(lasts time.Duration) {
		log.Reset()
		require.NoError(t, a.Issue("server", nil, lasts))
		s, err := Open(a.files("server"), slog.New(slog.NewTextHandler(&log, nil)))
		require.NoError(t, err)
		for range 2 {
			forceReloadCheck(s)
			s.current()
		}
	}
	use(24 * time.Hour)
	require.Empty(t, log.String())
	use(5 * time.Minute)
	require.Equal(t, 1, bytes.Count(log.Bytes(), []byte("expires soon")))

	leaf := a.pair(t, "server")[0].Leaf
	early, _ := validityProblem(leaf, leaf.NotBefore.Add(-time.Second))
	require.Contains(t, early, "is not valid before")
	late, _ := validityProblem(leaf, leaf.NotAfter.Add(time.Second))
	require.Contains(t, late, "expired at")
	meanwhile, _ := validityProblem(leaf, time.Now())
	require.Empty(t, meanwhile)
}
