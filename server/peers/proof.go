package peers

import "github.com/qiao-tx/qiao/protocol"

// A client of seata-go has one connection for its transaction manager and its resource
// manager, and names its resources once: not again when it has reconnected, and not to
// the other coordinators. So its resources are known by what it asks for, and until then
// it is tried for those of its application that nobody has registered.

// Prove registers the channel for a resource on which its client has acted, as a branch
// that it registers there shows. It returns false when nothing has changed. Java's clients need it for
// an id with a comma, such as a JDBC URL with several hosts, which their registration splits.
func (c *Channel) Prove(of protocol.BranchType, resource string) bool {
	r := c.registry
	r.mu.RLock()
	known := !c.provable(of, resource)
	r.mu.RUnlock()
	if known {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !c.provable(of, resource) {
		return false
	}
	id := *c.identity.Load()
	id.RM = true
	c.resources[resource] = struct{}{}
	c.setIdentity(id)
	r.serve(c.hostKey, c.host, resource)
	return true
}

// provable reports whether a proof adds the resource. A client that withdraws resources says itself which it has: its
// earlier requests may arrive late. A TCC branch proves nothing about a client that names its resources: up to Seata
// 2.0 the Java consumer of a TCC service registers the branches, and only the provider can end them. The lock is held.
func (c *Channel) provable(of protocol.BranchType, resource string) bool {
	if c.withdraws || of == protocol.TypeTCC && !c.unnamed {
		return false
	}
	return resource != "" && !c.serves(resource) && !c.closed && len(c.resources) < MaxResources
}

// Provider returns the id of a client that has an action for which this channel registers a branch. It is the channel's own,
// unless its application cannot have the action and exactly one other application has it.
func (c *Channel) Provider(action string) (clientID string) {
	own, r := c.identity.Load(), c.registry
	r.mu.RLock()
	defer r.mu.RUnlock()
	if len(r.unnamed[own.ApplicationID]) > 0 {
		return own.ClientID
	}
	provider := own
	for key, h := range r.resources[action] {
		if key.application == own.ApplicationID || provider != own && key.application != provider.ApplicationID {
			return own.ClientID
		}
		for other := range h.latest() {
			provider = other.identity.Load()
		}
	}
	return provider.ClientID
}

// RegisterUnnamed registers the channel as a resource manager's that does not name its
// resources. The error is ErrEnded.
func (c *Channel) RegisterUnnamed(who *protocol.Identity) error {
	if _, err := c.RegisterRM(who, "", false); err != nil {
		return err
	}
	r := c.registry
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.closed || c.unnamed {
		return nil
	}
	c.unnamed = true
	r.addUnnamed(c)
	c.changed()
	return nil
}

// addUnnamed notes a channel under the application of its host. The lock is held.
func (r *Registry) addUnnamed(c *Channel) {
	application := c.hostKey.application
	if r.unnamed[application] == nil {
		r.unnamed[application] = make(map[*Channel]struct{})
	}
	r.unnamed[application][c] = struct{}{}
}

// removeUnnamed is the reverse of addUnnamed. The lock is held.
func (r *Registry) removeUnnamed(c *Channel) {
	application := c.hostKey.application
	delete(r.unnamed[application], c)
	if len(r.unnamed[application]) == 0 {
		delete(r.unnamed, application)
	}
}

// unnamedOf picks a channel that may serve a resource which it has not named, or returns
// nil. Which of several on one address it is, the map chooses, so that each is tried in
// time. The lock is held.
func (r *Registry) unnamedOf(wanted hostKey, fits func(*Channel) bool) *Channel {
	var best *Channel
	bestRank := rankNone
	for c := range r.unnamed[wanted.application] {
		if rank := rankOf(c.hostKey, wanted, true); rank < bestRank && fits(c) {
			best, bestRank = c, rank
		}
	}
	return best
}
