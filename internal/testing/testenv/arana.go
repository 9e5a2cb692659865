package testenv

import (
	"os"
	"path/filepath"
	"testing"
)

// AranaProgram compiles the Arana sharding proxy and returns the path of the executable. The first call takes several
// minutes.
func AranaProgram(t testing.TB) string {
	t.Helper()
	return goCommand(t, "github.com/arana-db/arana", "v0.2.0", "cmd/arana")
}

// Arana starts the executable from AranaProgram with the given configuration, and waits until it responds at dsn. Call
// it only inside a network namespace (see RunInNamespace).
func Arana(t testing.TB, program, config, dsn string) *Server {
	t.Helper()
	s := newTestServer(t, "Arana", t.TempDir())
	if err := os.WriteFile(filepath.Join(s.dir, "arana.yaml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	s.command = []string{program, "start", "-c", "arana.yaml"}
	s.await = func(p *process) error {
		return p.awaitReady(func() (bool, error) {
			err := execute(t.Context(), dsn, "SHOW DATABASES")
			return err == nil, err
		})
	}
	s.start()
	return s
}
