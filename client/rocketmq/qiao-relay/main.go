// Command qiao-relay connects services to coordinators in another network through a RocketMQ broker.
//
// Relays work in pairs. One runs beside a service (--forward) and listens on a loopback port. The other runs in the
// coordinators' network (--coordinator) and connects to them. See docs/rocketmq.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/qiao-tx/qiao/client/internal/remoting"
	"github.com/qiao-tx/qiao/client/rocketmq/internal/tunnel"
	"github.com/qiao-tx/qiao/internal/certs"
)

const usage = `qiao-relay connects services to coordinators in another network through RocketMQ.

Example, in the coordinator's network:
  qiao-relay --name-servers mq:9876 --coordinator tc.internal:8091
and beside a service, which then connects to 127.0.0.1:8091:
  qiao-relay --name-servers mq:9876 --forward 127.0.0.1:8091=tc.internal:8091 --tls-ca-file ca.crt

ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY are for a broker with access control.

Flags:
`

type options struct {
	topic, brokerCA           string
	nameServers, coordinators []string
	forwards                  map[string]string // forwards maps a local address to a coordinator's address.
	tls                       certs.Files
	json                      bool
}

func main() { os.Exit(execute(os.Args[1:], os.Stdout, os.Stderr)) }

// execute runs the command and returns its exit code.
func execute(arguments []string, stdout, stderr io.Writer) int {
	var o options
	flags := o.flags()
	err := flags.Parse(arguments)
	if errors.Is(err, flag.ErrHelp) {
		fmt.Fprint(stdout, usage)
		flags.VisitAll(func(f *flag.Flag) {
			value, text := flag.UnquoteUsage(f)
			fmt.Fprintf(stdout, "  --%s\n        %s\n", strings.TrimSpace(f.Name+" "+value), text)
		})
		return 0
	}
	log := slog.New(slog.NewTextHandler(stderr, nil))
	if o.json || slices.Contains(arguments, "--json") {
		// Parsing stops at the first error, so it may not have reached --json.
		log = slog.New(slog.NewJSONHandler(stderr, nil))
	}
	// Report a parse error first, and otherwise an invalid combination of flags.
	if err := cmp.Or(err, o.check(flags.Args())); err != nil {
		log.Error(err.Error() + "; see --help")
		return 2
	}
	if err := o.run(log); err != nil {
		log.Error(err.Error())
		return 1
	}
	return 0
}

func (o *options) flags() *flag.FlagSet {
	o.forwards = map[string]string{}
	f := flag.NewFlagSet("qiao-relay", flag.ContinueOnError)
	f.SetOutput(io.Discard) // execute reports the errors itself.
	f.Func("name-servers", "RocketMQ's name servers: `host:port`, separated by commas", func(v string) error {
		o.nameServers = append(o.nameServers, strings.Split(v, ",")...)
		return remoting.CheckAddresses(o.nameServers...)
	})
	f.StringVar(&o.topic, "topic", "qiao-relay", "the `name` of the topic and its group, alike on both sides (default qiao-relay)")
	f.StringVar(&o.brokerCA, "broker-ca-file", "", "use TLS to RocketMQ, with the authorities in this `file`")
	f.Func("coordinator", "a coordinator's `host:port` that services may reach; repeat it for each node", func(v string) error {
		o.coordinators = append(o.coordinators, v)
		return remoting.CheckAddresses(v)
	})
	f.Func("forward", "listen on a loopback address for one node, as `local=coordinator`; repeat it for each node", o.addForward)
	f.StringVar(&o.tls.CA, "tls-ca-file", "", "a `file` with the authorities of the coordinators' certificates")
	f.StringVar(&o.tls.Cert, "tls-cert-file", "", "a `file` with the service's certificate, if it has no token")
	f.StringVar(&o.tls.Key, "tls-key-file", "", "a `file` with that certificate's key")
	f.BoolVar(&o.json, "json", false, "log in JSON")
	return f
}

func (o *options) addForward(value string) error {
	local, coordinator, ok := strings.Cut(value, "=")
	if !ok {
		return errors.New("write it as 127.0.0.1:port=host:port")
	}
	if address, err := netip.ParseAddrPort(local); err != nil || !address.Addr().IsLoopback() {
		return errors.New("listen on a loopback address such as 127.0.0.1:8091, beside the service: this port has no TLS")
	}
	if o.forwards[local] != "" {
		return errors.New("give each coordinator a local port of its own")
	}
	o.forwards[local] = coordinator
	return remoting.CheckAddresses(coordinator)
}

func (o *options) check(arguments []string) error {
	switch {
	case len(arguments) > 0:
		return fmt.Errorf("unexpected argument %q", arguments[0])
	case len(o.nameServers) == 0:
		return errors.New("set --name-servers")
	case !regexp.MustCompile(`^[\w%-]{1,120}$`).MatchString(o.topic):
		return errors.New("--topic takes 1 to 120 letters, digits, _, - and %")
	case (len(o.forwards) == 0) == (len(o.coordinators) == 0):
		return errors.New("set either --forward, beside a service, or --coordinator, in the coordinators' network")
	case len(o.forwards) > 0 && o.tls.CA == "":
		return errors.New("--forward needs --tls-ca-file, as the broker must not read the connection")
	case len(o.forwards) == 0 && o.tls != certs.Files{}:
		return errors.New("the --tls flags belong to the relay with --forward")
	}
	return nil
}

func (o *options) run(log *slog.Logger) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := remoting.Open(o.nameServers, o.brokerCA, log)
	if err != nil {
		return err
	}
	defer client.Close()
	t := topic{client.Topic(ctx, o.topic, log), o.topic}

	// In the coordinators' network, accept the tunnelled connections.
	if len(o.coordinators) > 0 {
		endpoint := tunnel.New(ctx, t.publish, acceptListed(o.coordinators, log))
		t.serve(ctx, endpoint, tunnel.Acceptors)
		return nil
	}

	// Beside a service, forward the connections of the local ports through the tunnel.
	certificates, err := certs.Open(o.tls, log)
	if err != nil {
		return err
	}
	f := forwarder{tunnel.New(ctx, t.publish, nil /* accept */), certificates, log}
	for local, coordinator := range o.forwards {
		l, err := net.Listen("tcp", local)
		if err != nil {
			return fmt.Errorf("%w; choose another local port in --forward", err)
		}
		defer l.Close()
		log.Info("forwarding", "from", l.Addr().String(), "to", coordinator)
		go f.serve(ctx, l, coordinator)
	}
	t.serve(ctx, f.endpoint)
	return nil
}
