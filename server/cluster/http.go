package cluster

// WithoutHTTP looks for nodes that may not support transactions over HTTP. refusing is the address of a listed node
// that has reported that it lacks the support. unreached is the address of a listed node that has not been reached
// since this node started. Each result is empty if no node matches. Until Run has read the node list, unreached is this
// node's address.
func (m *Mesh) WithoutHTTP() (refusing, unreached string) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if !m.linksSynced {
		return "", m.cfg.Address
	}
	for address, l := range m.links {
		serves := l.servesHTTP.Load()
		switch {
		case serves == nil:
			unreached = address
		case !*serves:
			refusing = address
		}
	}
	return refusing, unreached
}
