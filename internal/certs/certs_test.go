package certs

import (
	"context"
	"crypto/tls"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var discardLogger = slog.New(slog.DiscardHandler)

func authority(t *testing.T) *Authority {
	a, err := OpenAuthority(t.TempDir())
	require.NoError(t, err)
	return a
}

func (a *Authority) files(name string) Files {
	return Files{Cert: a.Path(name + ".crt"), Key: a.Path(name + ".key"), CA: a.Path("ca.crt")}
}

// serve starts a TLS server that replies to each connection with the common name in the client's certificate.
func serve(t *testing.T, config *tls.Config) string {
	l, err := tls.Listen("tcp", "127.0.0.1:0", config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			c := nc.(*tls.Conn)
			if c.HandshakeContext(context.Background()) == nil {
				name := "nobody"
				if peers := c.ConnectionState().PeerCertificates; len(peers) > 0 {
					name = peers[0].Subject.CommonName
				}
				_, _ = io.WriteString(c, name)
			}
			_ = c.Close()
		}
	}()
	return l.Addr().String()
}

// ask connects to a server that serve has started. It returns the client's name as the server saw it, and the expiry
// time of the server's certificate.
func ask(t *testing.T, s *Source, address string) (answer string, expires time.Time, err error) {
	nc, err := s.Dial(t.Context(), "tcp", address)
	if err != nil {
		return "", expires, err
	}
	defer nc.Close()
	text, err := io.ReadAll(nc)
	return string(text), nc.(connection).ConnectionState().PeerCertificates[0].NotAfter, err
}

func TestBothEndsKnowEachOther(t *testing.T) {
	t.Parallel()
	a := authority(t)
	require.NoError(t, a.Issue("server", []string{"127.0.0.1"}, time.Hour))
	require.NoError(t, a.Issue("client", nil, time.Hour))
	server, err := Open(a.files("server"), discardLogger)
	require.NoError(t, err)
	client, err := Open(a.files("client"), discardLogger)
	require.NoError(t, err)
	name, _, err := ask(t, client, serve(t, server.Server(true)))
	require.NoError(t, err)
	require.Equal(t, "client", name)

	anonymous, err := Open(Files{CA: a.Path("ca.crt")}, discardLogger)
	require.NoError(t, err)
	name, _, err = ask(t, anonymous, serve(t, server.Server(false)))
	require.NoError(t, err)
	require.Equal(t, "nobody", name)
	_, _, err = ask(t, anonymous, serve(t, server.Server(true)))
	require.ErrorContains(t, err, "certificate required")
	stranger, err := Open(Files{CA: authority(t).Path("ca.crt")}, discardLogger)
	require.NoError(t, err)
	_, _, err = ask(t, stranger, serve(t, server.Server(false)))
	require.ErrorContains(t, err, "name the authority that issued the server's certificate")
}

// A running server picks up a renewed certificate. While only one of the two files has been replaced, it keeps using
// the old certificate.
func TestRenewedFilesAreReadAgain(t *testing.T) {
	t.Parallel()
	a := authority(t)
	require.NoError(t, a.Issue("server", []string{"127.0.0.1"}, time.Hour))
	s, err := Open(a.files("server"), discardLogger)
	require.NoError(t, err)
	address := serve(t, s.Server(false))
	client, err := Open(Files{CA: a.Path("ca.crt")}, discardLogger)
	require.NoError(t, err)
	_, first, err := ask(t, client, address)
	require.NoError(t, err)

	key, err := os.ReadFile(a.Path("server.key"))
	require.NoError(t, err)
	require.NoError(t, a.Issue("server", []string{"127.0.0.1"}, 48*time.Hour))
	renewed, err := os.ReadFile(a.Path("server.key"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(a.Path("server.key"), key, 0o600))
	forceReloadCheck(s)
	client.sessions = tls.NewLRUClientSessionCache(1) // a resumed session shows the old certificate
	_, same, err := ask(t, client, address)
	require.NoError(t, err)
	require.Equal(t, first, same)

	require.NoError(t, os.WriteFile(a.Path("server.key"), renewed, 0o600))
	forceReloadCheck(s)
	client.sessions = tls.NewLRUClientSessionCache(1)
	_, second, err := ask(t, client, address)
	require.NoError(t, err)
	require.Greater(t, second, first.Add(time.Hour))
}

// forceReloadCheck makes the next connection check the files, without waiting for reloadInterval.
func forceReloadCheck(s *Source) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastCheck = time.Time{}
}

func TestWhatIsWrongWithFilesIsSaid(t *testing.T) {
	t.Parallel()
	a := authority(t)
	require.NoError(t, a.Issue("old", nil, -time.Minute))
	require.NoError(t, a.Issue("good", nil, time.Hour))
	for what, files := range map[string]Files{
		"expired at":                    a.files("old"),
		"no such file":                  a.files("none"),
		"does not match":                {Cert: a.Path("good.crt"), Key: a.Path("old.key")},
		"has no certificate in PEM":     {CA: a.Path("good.key")},
		"certificates of the authoriti": {CA: a.Path("none")},
	} {
		_, err := Open(files, discardLogger)
		assert.ErrorContains(t, err, what)
	}
	assert.ErrorContains(t, explainPermission(&fs.PathError{Op: "open", Path: "server.key", Err: fs.ErrPermission}), "give the user that runs this program")
}

func TestRemediesOfHandshakes(t *testing.T) {
	t.Parallel()
	a := authority(t)
	require.NoError(t, a.Issue("elsewhere", []string{"tc.internal"}, time.Hour))
	s, err := Open(a.files("elsewhere"), discardLogger)
	require.NoError(t, err)
	_, _, err = ask(t, s, serve(t, s.Server(false)))
	require.ErrorContains(t, err, "connect by a name in the server's certificate")

	plain, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer plain.Close()
	go func() {
		if nc, err := plain.Accept(); err == nil {
			_, _ = io.WriteString(nc, "HTTP/1.1 400 Bad Request\r\n\r\n")
			_, _ = io.ReadAll(nc)
		}
	}()
	_, _, err = ask(t, s, plain.Addr().String())
	require.ErrorContains(t, err, "the server does not speak TLS")
}

// An authority that is opened again keeps its key, so existing clients trust the certificates that it issues.
func TestAnAuthorityIsOpenedAgain(t *testing.T) {
	t.Parallel()
	a := authority(t)
	again, err := OpenAuthority(a.dir)
	require.NoError(t, err)
	require.NoError(t, again.Issue("server", []string{"127.0.0.1"}, time.Hour))
	s, err := Open(a.files("server"), discardLogger)
	require.NoError(t, err)
	name, _, err := ask(t, s, serve(t, s.Server(true)))
	require.NoError(t, err)
	require.Equal(t, "server", name)
	info, err := os.Stat(a.Path("server.key"))
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
}

// A client that reconnects resumes its TLS session and skips the exchange of certificates. This also works if the
// client presents a certificate, and although the server creates a new configuration for each connection.
func TestSessionsResume(t *testing.T) {
	t.Parallel()
	a := authority(t)
	require.NoError(t, a.Issue("server", []string{"127.0.0.1"}, time.Hour))
	require.NoError(t, a.Issue("client", nil, time.Hour))
	server, err := Open(a.files("server"), discardLogger)
	require.NoError(t, err)
	for _, files := range []Files{a.files("client"), {CA: a.Path("ca.crt")}} {
		client, err := Open(files, discardLogger)
		require.NoError(t, err)
		address := serve(t, server.Server(files.Cert != ""))
		for _, resumes := range []bool{false, true, true} {
			nc, err := client.Dial(t.Context(), "tcp", address)
			require.NoError(t, err)
			_, err = io.ReadAll(nc) // the ticket comes after the handshake
			require.NoError(t, err)
			require.Equal(t, resumes, nc.(connection).ConnectionState().DidResume)
			require.NoError(t, nc.Close())
		}
	}
}

// A library that keeps one configuration for all connections still presents a renewed certificate.
func TestALastingConfigurationIsRenewed(t *testing.T) {
	t.Parallel()
	a := authority(t)
	require.NoError(t, a.Issue("server", []string{"127.0.0.1"}, time.Hour))
	require.NoError(t, a.Issue("client", nil, time.Hour))
	server, err := Open(a.files("server"), discardLogger)
	require.NoError(t, err)
	client, err := Open(a.files("client"), discardLogger)
	require.NoError(t, err)
	lasting := client.Lasting()
	lasting.ClientSessionCache = nil // each connection presents its certificate
	address := serve(t, server.Server(true))
	who := func() string {
		nc, err := tls.Dial("tcp", address, lasting)
		require.NoError(t, err)
		defer nc.Close()
		name, err := io.ReadAll(nc)
		require.NoError(t, err)
		return string(name)
	}
	require.Equal(t, "client", who())
	require.NoError(t, a.Issue("next", nil, 2*time.Hour))
	for _, suffix := range []string{".key", ".crt"} {
		require.NoError(t, os.Rename(a.Path("next"+suffix), a.Path("client"+suffix)))
		// Both versions may have been written within one tick of the file system's clock, and have the same size.
		require.NoError(t, os.Chtimes(a.Path("client"+suffix), time.Time{}, time.Now().Add(time.Minute)))
	}
	forceReloadCheck(client)
	require.Equal(t, "next", who())
}
