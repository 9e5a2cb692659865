package play

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/samples/shop/service"
)

// RPCs lists the protocols over which the services can call each other.
var RPCs = []string{"http", "grpc", "dubbo", "triple"}

// Config holds the settings of a shop for Run.
type Config struct {
	// RPC is one of RPCs.
	RPC string
	// Mode is one of service.Modes.
	Mode service.Mode
	// Java lists the services that run in Java. All other services run in Go.
	Java []string
	// MySQL is the DSN of the MySQL or MariaDB server on which the services' databases are created, in the form
	// user:password@tcp(host:port)/.
	//
	// If it is empty, the databases are SQLite files. Java services and XA mode cannot use SQLite, so for them a
	// locally installed MariaDB server is started.
	MySQL string
	// NoKill leaves out the orders during which a service is killed.
	NoKill bool
	// Host is the address on which the services listen. The default is 127.0.0.1.
	Host string
	// Programs holds the commands that Build has returned.
	Programs Programs
	// Out receives a description of each order as it ends.
	Out io.Writer

	// coordinators lists the addresses of coordinators that are already running. If it is empty, the shop starts its
	// own.
	coordinators []string
	// via, if set, returns the address of a proxy through which the order service
	// calls the service at address.
	via func(address string) string
}

// Check validates the settings. Its error wraps ErrUsage, names the flag, and says how to correct it.
func (c Config) Check() error {
	if !slices.Contains(RPCs, c.RPC) {
		return fmt.Errorf("%w: --rpc %q: want one of %s", ErrUsage, c.RPC, strings.Join(RPCs, ", "))
	}
	if _, err := service.ParseMode(string(c.Mode)); err != nil {
		return fmt.Errorf("%w: --mode: %w", ErrUsage, err)
	}
	for i, name := range c.Java {
		if !slices.Contains(service.Names, name) {
			return fmt.Errorf("%w: --java %q: want some of %s, or all", ErrUsage, name, strings.Join(service.Names, ","))
		}
		if slices.Contains(c.Java[:i], name) {
			return fmt.Errorf("%w: --java: %s is there twice", ErrUsage, name)
		}
	}
	if c.Mode == service.Saga && c.language("order") == "java" {
		return fmt.Errorf("%w: --java: order cannot be in Java in mode saga: the engine that runs the saga is the Go SDK's here, as Seata's own is a Spring application's. Leave order out, as in --java stock,account,points", ErrUsage)
	}
	if c.NeedsIsolation() && c.MySQL != "" && c.Host == "" {
		return fmt.Errorf("%w: --mysql: a shop with Java over %s runs in a network of its own, from which that server cannot be reached: leave the flag out", ErrUsage, c.RPC)
	}
	return nil
}

// needsServer reports whether the shop needs a database server instead of SQLite files.
func (c Config) needsServer() bool { return len(c.Java) > 0 || c.Mode == service.XA }

// overDubbo reports whether the calls use Dubbo or Triple. The Go services then run the program samples/shop/overdubbo.
func (c Config) overDubbo() bool { return c.RPC == "dubbo" || c.RPC == "triple" }

// NeedsIsolation reports whether the shop must run in a network namespace, with Host set to child.IsolatedAddress.
// Dubbo in Java refuses to listen on a loopback address. Without a namespace, any other address would expose the
// services to the local network.
func (c Config) NeedsIsolation() bool { return c.overDubbo() && len(c.Java) > 0 }

// language returns the language of the named service, "java" or "go".
func (c Config) language(name string) string {
	if slices.Contains(c.Java, name) {
		return "java"
	}
	return "go"
}
