package etcd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/qiao-tx/qiao/client/naming"
)

// errLost means that the node's lease has expired, so that etcd has deleted its key.
var errLost = errors.New("the lease has ended: the node is no longer listed")

// Announce implements naming.Announcer. The node stays registered as long as its lease is alive. If the process dies,
// or cannot reach etcd for Config.LeaseTTL, etcd deletes the node's key. A node whose lease has expired registers
// again; Java's server never does.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	value, err := naming.ToSeata(address)
	if err != nil {
		return fmt.Errorf("etcd: the node's own address: %w", err)
	}
	l := &registration{registry: r, key: r.prefix + value, value: value}
	naming.Keep(ctx, state, l.keepAlive)
	return l.deregister(ctx)
}

// registration holds the state of one Announce call, which maintains one key in etcd.
type registration struct {
	registry   *Registry
	key, value string
	lease      clientv3.LeaseID // lease is 0 until the first lease has been granted.
	warned     bool             // warned is true once the warning about another process with the same address has been logged.
}

// keepAlive registers the node, calls listed, and keeps the lease alive until that fails or ctx ends.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	client, err := l.registry.getClient(ctx)
	if err != nil {
		return err
	}
	if err := l.register(ctx, client); err != nil {
		return l.registry.wrap("list "+l.key, err)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	renewals, err := client.KeepAlive(ctx, l.lease)
	if err != nil {
		l.registry.disconnect(client) // This client can no longer keep any lease alive, so replace it.
		return l.registry.wrap("keep "+l.key, err)
	}
	listed()

	ttl := l.registry.cfg.LeaseTTL
	keyCheck := time.NewTicker(ttl)
	defer keyCheck.Stop()
	for {
		select {
		case _, ok := <-renewals:
			if !ok {
				return l.registry.wrap("keep "+l.key, errLost)
			}
		case <-keyCheck.C:
			if err := l.restore(ctx, client); err != nil {
				return l.registry.wrap("keep "+l.key, err)
			}
		}
	}
}

// register writes the node's key with a new lease. This overwrites the key of an earlier process with the same address,
// so the expiry of that process's lease has no effect.
func (l *registration) register(ctx context.Context, client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	lease, err := client.Grant(ctx, int64(l.registry.cfg.LeaseTTL/time.Second))
	if err != nil {
		return err
	}
	l.lease = lease.ID
	_, err = client.Put(ctx, l.key, l.value, clientv3.WithLease(l.lease))
	return err
}

// restore writes the node's key again if it has been deleted, and warns if another process has overwritten it. It
// returns an error only if the lease has expired. Other errors are ignored: if etcd is unreachable, the lease's
// keep-alive notices that.
func (l *registration) restore(ctx context.Context, client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	missing := clientv3.Compare(clientv3.CreateRevision(l.key), "=", 0)
	putKey := clientv3.OpPut(l.key, l.value, clientv3.WithLease(l.lease))
	response, err := client.Txn(ctx).If(missing).Then(putKey).Else(clientv3.OpGet(l.key)).Commit()
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return errLost
	}
	if err == nil && !response.Succeeded { // The key exists, but it may belong to another process.
		l.warnDuplicate(response)
	}
	return nil
}

// warnDuplicate warns once if the node's key has another process's lease. With two processes at one address, one would
// receive requests that are meant for the other.
func (l *registration) warnDuplicate(response *clientv3.TxnResponse) {
	for _, kv := range response.Responses[0].GetResponseRange().GetKvs() {
		if kv.GetLease() != int64(l.lease) && !l.warned {
			l.warned = true
			l.registry.cfg.Logger.Warn("another process is listed in etcd under this node's address; give each process its own advertised address", "key", l.key)
		}
	}
}

// deregister revokes the lease, which deletes the node's key at once.
func (l *registration) deregister(ctx context.Context) error {
	if l.lease == 0 {
		return nil // The node was never registered.
	}
	client, err := l.registry.getClient(context.WithoutCancel(ctx))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), naming.RequestWait)
	defer cancel()
	if _, err := client.Revoke(ctx, l.lease); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return l.registry.wrap("take "+l.key+" off the list; its entry ends with its lease", err)
	}
	return nil
}
