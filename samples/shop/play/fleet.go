package play

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/qiao-tx/qiao/internal/child"
	"github.com/qiao-tx/qiao/internal/wiretap"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

const (
	loopback    = "127.0.0.1"
	coordinator = "coordinator" // the process name of the coordinator, used like a service's name
)

// fleet holds the sample shop's processes: the coordinator and the services. The
// shop may have a watch, which records the messages between the services and the
// coordinator in order to print the course of each transaction. Each service then
// reaches the coordinator through a separate proxy, which passes every message to
// the watch.
type fleet struct {
	coordinator *child.Process // nil if the shop uses external coordinators
	// externalCoordinators lists the addresses of coordinators that were already running.
	externalCoordinators []string
	services             map[string]*child.Process
	stopProxies          func() // nil if there are no proxies
	ports                child.Ports
}

// startFleet starts the coordinator and the services, and returns when all of them are ready. w may be nil.
func startFleet(ctx context.Context, cfg Config, dir string, d *databases, w *watch) (f *fleet, err error) {
	f = &fleet{services: map[string]*child.Process{}, externalCoordinators: cfg.coordinators}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.stop())
		}
	}()

	addresses := map[string]string{} // by process name
	addresses[coordinator], err = f.ports.Free(loopback)
	if err != nil {
		return f, err
	}
	for _, name := range service.Names {
		addresses[name], err = f.ports.Free(cmp.Or(cfg.Host, loopback))
		if err != nil {
			return f, err
		}
	}

	coordinatorFor := map[string]string{} // the coordinator address that each service is given
	for _, name := range service.Names {
		coordinatorFor[name] = cmp.Or(strings.Join(cfg.coordinators, ","), addresses[coordinator])
	}
	if w != nil {
		coordinatorFor, err = f.startProxies(ctx, addresses[coordinator], w)
		if err != nil {
			return f, err
		}
	}

	if len(cfg.coordinators) == 0 {
		httpFlags, err := httpCallbackFlags(cfg.Programs, dir, addresses)
		if err != nil {
			return f, err
		}
		f.coordinator = &child.Process{
			Name: coordinator, Address: addresses[coordinator], Health: "/health", Log: filepath.Join(dir, coordinator+".log"),
			Command: slices.Concat(cfg.Programs.Coordinator, httpFlags, []string{
				"--listen", addresses[coordinator], "--data", filepath.Join(dir, coordinator),
				// a JVM that is starting may be silent for a long time
				"--first-bytes-timeout", "1m", "--read-idle-timeout", "1m",
			}),
		}
		if err := f.coordinator.Start(ctx); err != nil {
			return f, err
		}
	}

	for _, name := range service.Names {
		p := &child.Process{Name: name, Address: addresses[name], Log: filepath.Join(dir, name+".log"), StartTimeout: cfg.Programs.StartTimeout}
		httpCommand := cfg.Programs.OverHTTP[name]
		switch {
		case httpCommand != nil:
			setOverHTTP(p, httpCommand, dir, coordinatorFor[name])
		case cfg.Programs.Spring != nil && cfg.language(name) == "java":
			setSpring(p, cfg.Programs.Spring, coordinatorFor[name], d.jdbcURL[name], addresses)
		default:
			p.Command = serviceCommand(cfg, name, coordinatorFor[name], d, addresses)
		}
		f.services[name] = p
	}
	if err := f.startTogether(ctx, "stock", "account", "points"); err != nil {
		return f, err
	}
	// Start the order service last, because it calls the other services. Dubbo in Java is slow to reconnect to a
	// service that was down at the first attempt.
	return f, f.startTogether(ctx, "order")
}

// serviceCommand returns the command line of a service. addresses maps each process name to its listen address.
func serviceCommand(cfg Config, name, coordinator string, d *databases, addresses map[string]string) []string {
	program := cfg.Programs.Go
	dsn := d.goDSN[name]
	if cfg.overDubbo() {
		program = cfg.Programs.GoOverDubbo
	}
	if cfg.language(name) == "java" {
		program = cfg.Programs.Java
		dsn = d.jdbcURL[name]
	}
	command := slices.Concat(program, []string{
		"--coordinator", coordinator, "--listen", addresses[name],
		"--service", name, "--rpc", cfg.RPC, "--mode", string(cfg.Mode), "--dsn", dsn,
	})
	for _, peer := range []string{"stock", "account", "points"} {
		address := addresses[peer]
		if cfg.via != nil && name == "order" {
			address = cfg.via(address)
		}
		command = append(command, "--"+peer, address)
	}
	return command
}

// startTogether starts the named services and waits until they are ready. They start in parallel, because a JVM takes
// seconds.
func (f *fleet) startTogether(ctx context.Context, names ...string) error {
	for _, name := range names {
		if err := f.services[name].Launch(); err != nil {
			return fmt.Errorf("start the %s service: %w", name, err)
		}
	}
	for _, name := range names {
		if err := f.services[name].Await(ctx); err != nil {
			return err
		}
	}
	return nil
}

// startProxies starts one proxy to the coordinator at target for each service, and returns the proxies' addresses by
// service name.
func (f *fleet) startProxies(ctx context.Context, target string, w *watch) (addresses map[string]string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	f.stopProxies = func() {
		cancel()
		running.Wait()
	}
	addresses = map[string]string{}
	for _, name := range service.Names {
		listener, err := net.Listen("tcp", loopback+":0")
		if err != nil {
			return nil, err
		}
		addresses[name] = listener.Addr().String()
		proxy := &wiretap.Proxy{Target: target, Show: w.eventHandler(name)}
		running.Go(func() { w.recordError(proxy.Serve(ctx, listener)) })
	}
	return addresses, nil
}

// stop stops the services first, because they still talk to the coordinator, and then the coordinator and the proxies.
func (f *fleet) stop() error {
	var errs []error
	for _, name := range service.Names { // the order service comes first, as it calls the rest
		if s := f.services[name]; s != nil {
			errs = append(errs, s.Stop())
		}
	}
	if f.coordinator != nil {
		errs = append(errs, f.coordinator.Stop())
	}
	if f.stopProxies != nil {
		f.stopProxies()
	}
	f.ports.Release()
	return errors.Join(errs...)
}
