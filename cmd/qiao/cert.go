package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/storage/disk"
)

// certFlags holds the flags of "qiao cert".
type certFlags struct {
	dir                     string
	hosts                   []string
	days                    int
	asJSON, client, browser bool
}

func newCertCommand() *cobra.Command {
	var f certFlags
	cmd := &cobra.Command{
		Use:   "cert NAME...",
		Short: "Create a test certificate authority (CA) and TLS certificates",
		Long: `cert issues a certificate for each NAME, in the files NAME.crt and NAME.key. By default
it is a server certificate, valid for the names and addresses in --host.

Use --client for an application. A server certificate also works for an application,
but anyone who has it can impersonate the server, or a node of its cluster.

The certificate authority (CA) is in ca.crt and ca.key in the same directory. cert
creates it if it is missing. Anyone who has ca.key can issue certificates, so keep that
file private. For a large installation, use your company's CA instead.`,
		Example: `  # certificates for a server and for an application
  qiao cert server --host tc.internal --host 10.0.0.5
  qiao cert shop --client
  qiao server --tls-cert-file certs/server.crt --tls-key-file certs/server.key --tls-ca-file certs/ca.crt
  qiao tx list --tls-ca-file certs/ca.crt

  # a browser certificate, for the console of a server that requires client certificates
  qiao cert ann --browser`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usageError{fmt.Errorf("%s: name at least one certificate, such as server", cmd.CommandPath())}
			}
			for _, name := range args {
				if !isValidCertName(name) {
					return usageError{fmt.Errorf("%q cannot be the name of a certificate's file", name)}
				}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, names []string) error { return f.run(names, cmd.OutOrStdout()) },
	}
	cmd.Flags().StringVar(&f.dir, "dir", "certs", "the `directory` for the certificates and keys")
	cmd.Flags().StringSliceVar(&f.hosts, "host", nil, "a host name or IP address of the server, in addition to the loopback; may be repeated")
	cmd.Flags().BoolVar(&f.client, "client", false, "issue client certificates, which a server cannot use")
	cmd.Flags().BoolVar(&f.browser, "browser", false, "like --client, and also write NAME.p12 for a browser, with a password that is printed")
	cmd.Flags().IntVar(&f.days, "days", 365, "how many days the certificates are valid")
	cmd.Flags().BoolVar(&f.asJSON, "json", false, "print the files' names as JSON")
	return cmd
}

// isValidCertName reports whether name can be the base name of a certificate's files. The name "ca" is reserved for the
// certificate authority.
func isValidCertName(name string) bool {
	if name == "" || name == "ca" {
		return false
	}
	return name == strings.Trim(name, ". ") && !strings.ContainsAny(name, `/\:`)
}

// certReport lists the files that "qiao cert" has written.
type certReport struct {
	Files []string `json:"files"`
	// Passwords maps the path of each PKCS #12 file to its password.
	Passwords map[string]string `json:"passwords,omitempty"`
}

// run issues a certificate for each name, and prints the paths of the files.
func (f *certFlags) run(names []string, out io.Writer) error {
	if f.days < 1 || f.days > 3650 {
		return usageError{fmt.Errorf("--days %d: want 1 to 3650", f.days)}
	}
	if err := checkHosts(f.hosts); err != nil {
		return err
	}
	switch {
	case f.client && len(f.hosts) > 0:
		return usageError{errors.New("--client and --host exclude each other: an application's certificate names no host")}
	case f.browser && len(f.hosts) > 0:
		return usageError{errors.New("--browser and --host exclude each other: a person's certificate names no host")}
	case !f.client && !f.browser:
		f.hosts = withLocalHostNames(f.hosts)
	}

	authority, err := certs.OpenAuthority(f.dir)
	if err != nil {
		return fmt.Errorf("--dir: %w", err)
	}
	report := certReport{Files: []string{authority.Path("ca.crt")}, Passwords: map[string]string{}}
	for _, name := range names {
		if err := authority.Issue(name, f.hosts, time.Duration(f.days)*24*time.Hour); err != nil {
			return err
		}
		pair := certs.Files{Cert: authority.Path(name + ".crt"), Key: authority.Path(name + ".key")}
		report.Files = append(report.Files, pair.Cert, pair.Key)
		if f.browser {
			path := authority.Path(name + ".p12")
			report.Files = append(report.Files, path)
			report.Passwords[path] = rand.Text()
			if err := writePKCS12(path, pair, report.Passwords[path]); err != nil {
				return err
			}
		}
	}

	if f.asJSON {
		return json.NewEncoder(out).Encode(report)
	}
	for _, line := range report.Files {
		if password := report.Passwords[line]; password != "" {
			line += "  (import it into the browser with the password " + password + ", and ca.crt as an authority)"
		}
		if _, err := fmt.Fprintln(out, line); err != nil {
			return err
		}
	}
	return nil
}

// writePKCS12 writes a certificate and its key to a PKCS #12 file, which browsers can import. It encrypts with 3DES,
// because older key stores of macOS, Windows and Android cannot import AES. The format's key derivation is weak, so the
// password must be random.
func writePKCS12(path string, files certs.Files, password string) error {
	pair, err := files.KeyPair()
	if err != nil {
		return err
	}
	content, err := pkcs12.LegacyDES.Encode(pair.PrivateKey, pair.Leaf, nil, password)
	if err != nil {
		return fmt.Errorf("encode %s: %w", path, err)
	}
	return disk.Replace(path, content)
}

// checkHosts verifies that each host is a plain host name or IP address. Any other value, such as an address with a
// port, would never match when a client verifies the certificate.
func checkHosts(hosts []string) error {
	const nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.*"
	invalidInName := func(r rune) bool { return !strings.ContainsRune(nameCharacters, r) }
	for _, host := range hosts {
		isName := host != "" && !strings.ContainsFunc(host, invalidInName)
		if !isName && net.ParseIP(host) == nil {
			return usageError{fmt.Errorf("--host %q: want a name such as tc.internal, or an address such as 10.0.0.5, without a port", host)}
		}
	}
	return nil
}

// withLocalHostNames returns hosts plus localhost, the loopback addresses and this machine's host name. Commands that run on the
// server's machine connect with these names.
func withLocalHostNames(hosts []string) []string {
	all := append([]string{"localhost", "127.0.0.1", "::1"}, hosts...)
	if name, err := os.Hostname(); err == nil && name != "" {
		all = append(all, name)
	}
	return all
}
