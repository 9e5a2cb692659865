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

// errLost reports a listing that etcd no longer has.
var errLost = errors.New("the lease has ended: the node is no longer listed")

// Announce implements naming.Announcer. The node is listed as long as its lease
// lives: when the process dies, or cannot reach etcd for so long, etcd forgets it.
// (Java's server never lists itself again once its lease has ended.)
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	value, err := naming.ToSeata(address)
	if err != nil {
		return fmt.Errorf("etcd: the node's own address: %w", err)
	}
	l := &registration{registry: r, key: r.prefix + value, value: value}
	naming.Keep(ctx, state, l.keepAlive)
	return l.deregister(ctx)
}

// registration is one node's entry.
type registration struct {
	registry   *Registry
	key, value string
	lease      clientv3.LeaseID // 0 before the first
	warned     bool             // of another process under the address
}

// keepAlive lists the node, calls listed, and keeps it listed until that fails or ctx
// ends.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	client, err := l.registry.connected(ctx)
	if err != nil {
		return err
	}
	if err := l.register(ctx, client); err != nil {
		return l.registry.wrap("list "+l.key, err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	alive, err := client.KeepAlive(ctx, l.lease)
	if err != nil {
		l.registry.disconnect(client) // it keeps no lease any more
		return l.registry.wrap("keep "+l.key, err)
	}
	listed()
	ttl := l.registry.cfg.LeaseTTL
	check := time.NewTicker(ttl)
	defer check.Stop()
	for {
		select {
		case _, ok := <-alive:
			if !ok {
				return l.registry.wrap("keep "+l.key, errLost)
			}
		case <-check.C:
			if err := l.restore(ctx, client); err != nil {
				return l.registry.wrap("keep "+l.key, err)
			}
		}
	}
}

// register lists the node under a new lease. The entry of the process that had the
// address before is replaced; its lease then ends without effect.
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

// restore writes the entry again if somebody has removed it, and warns of another process that has replaced it. An
// etcd that does not answer is left to the lease to notice.
func (l *registration) restore(ctx context.Context, client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	missing := clientv3.Compare(clientv3.CreateRevision(l.key), "=", 0)
	answer, err := client.Txn(ctx).If(missing).
		Then(clientv3.OpPut(l.key, l.value, clientv3.WithLease(l.lease))).Else(clientv3.OpGet(l.key)).Commit()
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return errLost
	}
	if err == nil && !answer.Succeeded {
		l.warnDuplicate(answer)
	}
	return nil
}

// warnDuplicate warns once when the entry is another process's: one of the two would get
// what belongs to the other.
func (l *registration) warnDuplicate(answer *clientv3.TxnResponse) {
	for _, kv := range answer.Responses[0].GetResponseRange().GetKvs() {
		if kv.GetLease() != int64(l.lease) && !l.warned {
			l.warned = true
			l.registry.cfg.Logger.Warn("another process is listed in etcd under this node's address; give each process its own advertised address", "key", l.key)
		}
	}
}

// deregister takes the node off the list at once.
func (l *registration) deregister(ctx context.Context) error {
	if l.lease == 0 {
		return nil // it was never listed
	}
	client, err := l.registry.connected(context.WithoutCancel(ctx))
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
