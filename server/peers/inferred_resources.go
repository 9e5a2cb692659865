package peers

import "github.com/qiao-tx/qiao/protocol"

// This file handles clients whose resources (databases and TCC actions) are not
// known from their registration. The registry needs them to find a channel, which is
// a client's connection, for each phase-two request.
//
// A client of seata-go, Apache Seata's own Go SDK, uses one connection for its
// transaction manager and its resource manager, and names its resources only once.
// It does not repeat them after a reconnect, or to other coordinators. Its channel
// is therefore called unnamed, and the registry infers its resources from its
// requests. Until then, the client serves as a fallback for any of its application's
// resources that no client has registered.

// Prove registers the channel for a resource that its client has evidently used, for example by registering a branch on
// it. It reports whether the resource was added.
//
// Java clients need this too if a resource ID contains a comma, as a JDBC URL with several hosts does, because their
// registration splits the ID.
func (c *Channel) Prove(branchType protocol.BranchType, resource string) bool {
	r := c.registry
	// Most calls add nothing, so check under the read lock first.
	r.mu.RLock()
	shouldAdd := c.provable(branchType, resource)
	r.mu.RUnlock()
	if !shouldAdd {
		return false
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if !c.provable(branchType, resource) {
		return false
	}
	id := *c.identity.Load()
	id.RM = true
	c.resources[resource] = struct{}{}
	c.setIdentity(id)
	r.addServingHost(c.hostKey, c.host, resource)
	return true
}

// provable reports whether Prove should add the resource. The caller must hold Registry.mu. Two kinds of request prove
// nothing:
//   - Any request of a client that has called Unregister to withdraw resources. This client keeps its own list up to
//     date, and its earlier requests may arrive late.
//   - A TCC branch from a client that names its resources. Up to Seata 2.0, the Java consumer of a TCC service
//     registers the branches, but only the provider can finish them.
func (c *Channel) provable(branchType protocol.BranchType, resource string) bool {
	if c.hasUnregistered {
		return false
	}
	if branchType == protocol.TypeTCC && !c.unnamed {
		return false
	}
	return resource != "" && !c.serves(resource) && !c.closed && len(c.resources) < MaxResources
}

// Provider returns the client ID to record for a branch that this channel registers
// on a TCC action. That is normally the channel's own ID. If its application cannot
// be serving the action, and exactly one other application serves it, Provider
// returns a client of that application. This is needed up to Seata 2.0, where the
// Java caller of a TCC service registers the branch, but only the called service can
// finish it.
func (c *Channel) Provider(action string) (clientID string) {
	own := c.identity.Load()
	r := c.registry
	r.mu.RLock()
	defer r.mu.RUnlock()
	if len(r.unnamed[own.ApplicationID]) > 0 { // An unnamed channel of the application may serve any action.
		return own.ClientID
	}
	provider := own
	for key, h := range r.resources[action] {
		if key.application == own.ApplicationID {
			return own.ClientID
		}
		severalProviders := provider != own && key.application != provider.ApplicationID
		if severalProviders {
			return own.ClientID
		}
		// Any of this host's channels will do.
		for other := range h.latest() {
			provider = other.identity.Load()
		}
	}
	return provider.ClientID
}

// RegisterUnnamed registers the channel as a resource manager that does not name its resources, as seata-go's does. The
// only possible error is ErrEnded.
func (c *Channel) RegisterUnnamed(who *protocol.Identity) error {
	if _, err := c.RegisterRM(who, "" /* resourceIDs */, false /* qiao */); err != nil {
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
	c.notifyWatches()
	return nil
}

// addUnnamed adds a channel to r.unnamed, under its application. The caller must hold r.mu.
func (r *Registry) addUnnamed(c *Channel) {
	application := c.hostKey.application
	if r.unnamed[application] == nil {
		r.unnamed[application] = make(map[*Channel]struct{})
	}
	r.unnamed[application][c] = struct{}{}
}

// removeUnnamed undoes addUnnamed. The caller must hold r.mu.
func (r *Registry) removeUnnamed(c *Channel) {
	application := c.hostKey.application
	delete(r.unnamed[application], c)
	if len(r.unnamed[application]) == 0 {
		delete(r.unnamed, application)
	}
}

// nearestUnnamed returns a channel of the wanted application that does not name its resources, and so may serve any
// resource. It returns nil if there is none. Map iteration order breaks ties, so that retries eventually reach each
// channel. The caller must hold r.mu.
func (r *Registry) nearestUnnamed(wanted hostKey, fits func(*Channel) bool) *Channel {
	var best *Channel
	bestRank := rankNone
	for c := range r.unnamed[wanted.application] {
		if rank := rankOf(c.hostKey, wanted, true /* registered */); rank < bestRank && fits(c) {
			best = c
			bestRank = rank
		}
	}
	return best
}
