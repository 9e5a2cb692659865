package replica

import (
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/storage/links"
)

// maxCallers limits the number of remembered callers. It exceeds the size of any real cluster.
const maxCallers = 32

// callers remembers the nodes that have connected to this node. A node with an empty or outdated log uses it to find
// members that were added after its configuration was written.
type callers struct {
	mu     sync.Mutex
	hellos []links.Hello // the latest handshake of each node, oldest first
}

// add records a node's handshake, replacing its previous handshake. If the list is full, the oldest entry is dropped.
func (c *callers) add(hello *links.Hello) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hellos = slices.DeleteFunc(c.hellos, func(h links.Hello) bool { return h.Name == hello.Name })
	excess := max(0, len(c.hellos)+1-maxCallers)
	c.hellos = append(c.hellos[excess:], *hello)
}

func (c *callers) list() []links.Hello {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.hellos)
}

// contacts returns the nodes to which this node should keep connections. These are the members of the cluster, plus two
// kinds of callers that this node must respond to before its log lists them:
//   - the leader
//   - after a recovery (see recover.go), the voters that need this node's vote to elect a leader
func (s *Store) contacts(v *View) []Member {
	s.status.mu.Lock()
	leader := s.status.raft.Leader
	s.status.mu.Unlock()

	contacts := v.members()
	voters := s.recoveredVoters.Load()
	electingAfterRecovery := leader == 0 && !v.membersRecorded && voters != nil
	for _, c := range s.callers.list() {
		needsVote := electingAfterRecovery && (*voters)[c.Name] == c.ID
		if c.ID != leader && !needsVote {
			continue
		}
		if !slices.ContainsFunc(contacts, func(m Member) bool { return m.Name == c.Name }) {
			contacts = append(contacts, c.Member)
		}
	}
	return contacts
}
