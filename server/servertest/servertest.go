// Package servertest runs a coordinator inside a test's own process, as net/http/httptest does with a web server. It is
// the production coordinator with an in-memory store, so it loses everything when it stops.
//
// Call [Start] in a test, or [NewServer] where there is no [testing.TB], and connect to the address:
//
//	c, err := client.Open(ctx, client.Config{
//		Addresses: []string{servertest.Start(t)}, ApplicationID: "order-service",
//	})
//
// [Hazards] returns the signs that one of the test's transactions may not have been atomic. To test your code under
// injected faults, use package txtest.
package servertest

import (
	"context"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/internal/inprocess"
	"github.com/qiao-tx/qiao/server/operator"
)

// Start runs a coordinator on a free loopback port until the test ends, and returns its address as host:port. Close the
// clients before the coordinator stops. Registering their Close with t.Cleanup after Start gives the right order. The
// coordinator's log is shown if the test fails or is verbose.
func Start(t testing.TB) (address string) {
	t.Helper()
	s, err := listen(t.Context(), t.Output())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("stop the coordinator: %v", err)
		}
	})
	return s.Address
}

// Hazards returns the signs that transactions of the coordinator at address may not be atomic. They are the hazards
// that qiao doctor shows, without the kinds that are only warnings. Clients report hazards in the background and when
// they close, so close the clients before you assert that there are none.
func Hazards(t testing.TB, address string) []operator.Hazards {
	t.Helper()
	c := operator.Client{Server: address, HTTP: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}}
	o, err := c.Overview(context.Background()) // t.Context() is already cancelled during cleanup.
	if err != nil {
		t.Errorf("read the coordinator's hazards: %v", err)
	}
	return slices.DeleteFunc(o.Hazards, func(h operator.Hazards) bool { return ext.HazardKind(h.Kind).Warning() })
}

// Server is a running coordinator.
type Server struct {
	// Address is its host:port, for client.Config.Addresses.
	Address string

	inner *inprocess.Server
}

// NewServer is like [Start], for code that has no [testing.TB], such as an example or TestMain. It discards the
// coordinator's log. The caller must close the Server.
func NewServer() (*Server, error) { return listen(context.Background(), io.Discard) }

// Close stops the coordinator. Close its clients first. Further calls return the result of the first.
func (s *Server) Close() error { return s.inner.Close() }

func listen(ctx context.Context, log io.Writer) (*Server, error) {
	inner, err := inprocess.Listen(ctx, log, inprocess.Hooks{})
	if err != nil {
		return nil, err
	}
	return &Server{Address: inner.Address, inner: inner}, nil
}
