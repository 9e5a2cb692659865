package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/go-zookeeper/zk"

	"github.com/qiao-tx/qiao/client/naming"
)

// errZnodeGone means that the node's znode no longer exists.
var errZnodeGone = errors.New("the entry is gone: the node is not listed")

// Announce implements naming.Announcer. The node stays registered as long as its ZooKeeper session is alive. If the
// process dies, or cannot reach ZooKeeper for Config.SessionTimeout, ZooKeeper deletes the node's znode.
func (r *Registry) Announce(ctx context.Context, address string, state func(error)) error {
	entry, err := naming.ToSeata(address)
	if err != nil {
		return fmt.Errorf("zookeeper: the node's own address: %w", err)
	}
	l := &registration{registry: r, path: r.path + "/" + entry}
	naming.Keep(ctx, state, l.keepAlive)
	return l.deregister(ctx)
}

// registration holds the state of one Announce call, which maintains one ephemeral znode.
type registration struct {
	registry *Registry
	path     string
	// everListed is true if this process has created the znode at least once.
	everListed bool
	// sessions holds the IDs of this process's sessions that may own the znode. They are the last session that is known
	// to have created it, and later sessions whose attempt may have succeeded although the response was lost.
	sessions []int64
	// duplicateWarned is true once the warning about another process with the same address has been logged.
	duplicateWarned bool
}

// owns reports whether the znode belongs to one of this process's sessions.
func (l *registration) owns(stat *zk.Stat) bool {
	return slices.Contains(l.sessions, stat.EphemeralOwner)
}

// keepAlive registers the node, calls listed, and watches the znode until it is gone or ctx ends. The znode belongs to
// a session, and this package never resumes a session on a new connection. So keepAlive creates the znode again on each
// new connection.
func (l *registration) keepAlive(ctx context.Context, listed func()) error {
	var registeredOn *zk.Conn // registeredOn is the connection on which register last succeeded.
	for first := true; ; first = false {
		var changes <-chan zk.Event
		err := l.registry.call(ctx, "list "+l.path, func(c *zk.Conn) (err error) {
			if c != registeredOn {
				if err := l.register(c); err != nil {
					return err
				}
				registeredOn = c
			}
			changes, err = l.watch(c)
			return err
		})
		if err != nil {
			return err
		}
		if first {
			listed()
		}
		select {
		case <-changes:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// watch returns a channel that receives an event when the znode changes or the connection ends. It returns errZnodeGone if
// the znode does not exist, and warns once if the znode belongs to another process.
func (l *registration) watch(c *zk.Conn) (changes <-chan zk.Event, err error) {
	exists, stat, changes, err := c.ExistsW(l.path)
	switch {
	case err != nil:
		return nil, err
	case !exists:
		return nil, errZnodeGone
	case !l.owns(stat) && !l.duplicateWarned:
		l.duplicateWarned = true
		l.registry.cfg.Logger.Warn("another process is listed in ZooKeeper under this node's address; give each process its own advertised address", "path", l.path)
	}
	return changes, nil
}

// register creates the node's znode.
//
// If an earlier process with the same address has left a znode, register replaces it, because that znode would vanish
// when the old session expires. (Java's server keeps the old znode, and is then no longer listed.)
//
// But once this process has been listed, a foreign znode means that a newer process has taken over the address.
// register then leaves the znode alone, and watch logs a warning.
func (l *registration) register(c *zk.Conn) error {
	defer func() {
		if session := c.SessionID(); session != 0 { // The ID is 0 if no session was established.
			l.sessions = append(l.sessions, session)
		}
	}()
	create := &zk.CreateRequest{Path: l.path, Data: []byte("true"), Acl: zk.WorldACL(zk.PermAll), Flags: zk.FlagEphemeral}
	for {
		_, err := c.Create(create.Path, create.Data, create.Flags, create.Acl)
		if errors.Is(err, zk.ErrNodeExists) {
			var stat *zk.Stat
			var exists bool
			exists, stat, err = c.Exists(l.path)
			if err != nil {
				return err
			}
			if !exists {
				continue // The znode has just disappeared, so try to create it again.
			}
			if l.everListed && !l.owns(stat) {
				return nil // A newer process has taken over the address.
			}
			// Delete and create atomically, so that no client sees the node missing in between.
			_, err = c.Multi(&zk.DeleteRequest{Path: l.path, Version: -1}, create)
			if errors.Is(err, zk.ErrNoNode) {
				continue
			}
		}
		if errors.Is(err, zk.ErrNoNode) { // The cluster's znode, which is the parent, does not exist yet.
			if err := createPath(c, l.registry.path); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		l.everListed = true
		l.sessions = nil // The deferred function adds the current session.
		return nil
	}
}

// createPath creates a persistent znode and its missing ancestors. It works from the bottom up, because the ACLs above
// a chroot may forbid even the attempt to create a znode that already exists.
func createPath(c *zk.Conn, node string) error {
	for {
		_, err := c.Create(node, []byte("true"), 0, zk.WorldACL(zk.PermAll))
		if err == nil || errors.Is(err, zk.ErrNodeExists) {
			return nil
		}
		if !errors.Is(err, zk.ErrNoNode) {
			return fmt.Errorf("create %s: %w", node, err)
		}
		if err := createPath(c, path.Dir(node)); err != nil {
			return err
		}
	}
}

// deregister deletes the node's znode, unless another process has taken it over.
func (l *registration) deregister(ctx context.Context) error {
	if len(l.sessions) == 0 {
		return nil // The node was never registered.
	}
	return l.registry.call(context.WithoutCancel(ctx), "take "+l.path+" off the list; its entry ends with its session", func(c *zk.Conn) error {
		exists, stat, err := c.Exists(l.path)
		if err != nil {
			return err
		}
		if !exists || !l.owns(stat) {
			return nil
		}
		if err := c.Delete(l.path, stat.Version); err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		return nil
	})
}
