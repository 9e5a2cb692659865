package testenv

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// Nginx starts nginx for this test alone, and returns its address. The text becomes the "http" block of the
// configuration, with "listen 8080" changed to listen on a free local port.
func Nginx(t testing.TB, text string) (address string) {
	t.Helper()
	Integration(t)
	program, err := findProgram("nginx")
	if errors.Is(err, errNotInstalled) {
		Missing(t, "nginx", "apt-get install nginx-light")
	}
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "qiao-nginx-")
	if err != nil {
		t.Fatal(err)
	}
	address = net.JoinHostPort("127.0.0.1", strconv.Itoa(freePort(t)))
	config := "daemon off;\nmaster_process off;\npid " + dir + "/pid;\nevents {}\nhttp {\naccess_log off;\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		config += kind + "_temp_path " + filepath.Join(dir, kind) + ";\n"
	}
	config += strings.ReplaceAll(text, "listen 8080", "listen "+address) + "\n}\n"
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	s := newTestServer(t, "nginx", dir)
	s.command = []string{program, "-p", dir, "-c", "nginx.conf", "-e", "stderr"}
	s.await = func(p *process) error { return awaitListening(p, address) }
	s.start()
	return address
}
