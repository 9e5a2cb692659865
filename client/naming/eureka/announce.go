package eureka

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/webapi"
)

// processKey is the metadata key of a random process ID, which distinguishes processes that advertise the same address.
const processKey = "qiao-process"

// Announce implements naming.Announcer. The node is listed as long as it renews its lease. Clients see a change when
// Eureka refreshes its response cache, by default within 30 s.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	host, port, err := naming.SplitForSeata(address)
	if err != nil {
		return fmt.Errorf("eureka: the node's own address: %w", err)
	}
	l := &registration{registry: r, address: address, host: host, port: port, process: rand.Text()}
	naming.Keep(ctx, state, func(ctx context.Context, listed func()) error {
		return fmt.Errorf("registry in Eureka: list %s: %w", address, l.keepAlive(ctx, listed))
	})
	if err := l.deregister(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("registry in Eureka: take %s off the list; its entry ends with its lease: %w", address, err)
	}
	return nil
}

// registration holds the state of one Announce call, which maintains one instance in Eureka.
type registration struct {
	registry      *Registry
	address, host string
	port          int
	process       string // process is the random ID that this process stores under processKey.
	// maybeRegistered is true if a registration request may have taken effect, so that the node must be deregistered.
	maybeRegistered bool
	warned          bool // warned is true once the warning about another process with the same address has been logged.
}

// id returns the instance ID in Java Seata's format, such as "10.0.0.1:default:8091".
func (l *registration) id() string {
	return fmt.Sprintf("%s:%s:%d", l.host, l.registry.cfg.Cluster, l.port)
}

// keepAlive registers the node, calls listed, and renews the lease until that fails or ctx ends.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	if err := l.register(ctx); err != nil {
		return err
	}
	listed()
	return fmt.Errorf("renew the lease: %w", naming.Renew(ctx, l.registry.cfg.LeaseTTL/3, l.renew))
}

// register sends the node's instance to Eureka.
func (l *registration) register(ctx context.Context) error {
	r := l.registry
	seconds := int(r.cfg.LeaseTTL / time.Second)
	instanceInfo := map[string]any{
		"instanceId":     l.id(),
		"app":            r.app,
		"hostName":       l.host,
		"ipAddr":         l.host,
		"vipAddress":     r.cfg.Cluster,
		"status":         "UP",
		"port":           map[string]any{"$": l.port, "@enabled": "true"},
		"dataCenterInfo": map[string]string{"@class": "com.netflix.appinfo.MyDataCenterInfo", "name": "MyOwn"},
		"leaseInfo":      map[string]int{"durationInSecs": seconds, "renewalIntervalInSecs": seconds / 3},
		"metadata":       map[string]string{"weight": "1", processKey: l.process},
	}
	err := r.call(ctx, http.MethodPost, "", map[string]any{"instance": instanceInfo}, nil)
	// A failed request may still have taken effect, unless its error proves
	// otherwise, which is what Undone reports.
	if !webapi.Undone(err) {
		l.maybeRegistered = true
	}
	return err
}

// ownsEntry reports whether the entry for this address belongs to this process. The result is current, because Eureka does
// not serve this request from its response cache.
func (l *registration) ownsEntry(ctx context.Context) (bool, error) {
	var found struct{ Instance instance }
	if err := l.registry.call(ctx, http.MethodGet, "/"+l.id(), nil, &found); err != nil {
		return false, err
	}
	return found.Instance.Metadata[processKey] == l.process, nil
}

// renew renews the lease. It warns once if another process has taken over the entry.
func (l *registration) renew(ctx context.Context) error {
	owned, err := l.ownsEntry(ctx)
	if err != nil {
		return err
	}
	if !owned && !l.warned {
		l.warned = true
		l.registry.cfg.Logger.Warn("another process is listed in Eureka under this node's address; "+
			"give each process its own advertised address", "address", l.address)
	}
	return l.registry.call(ctx, http.MethodPut, "/"+l.id(), nil, nil)
}

// deregister removes the node's entry, unless another process has taken it over.
func (l *registration) deregister(ctx context.Context) error {
	if !l.maybeRegistered {
		return nil
	}
	owned, err := l.ownsEntry(ctx)
	if owned {
		err = l.registry.call(ctx, http.MethodDelete, "/"+l.id(), nil, nil)
	}
	if errors.Is(err, errNotFound) {
		return nil // The entry is already gone.
	}
	return err
}
