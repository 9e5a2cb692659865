package cluster

import (
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/peers"
)

// maxCallers limits the number of clients in a link's callerCache.
const maxCallers = 4096

// callerCache caches the clients whose requests another node forwards over one link,
// its connection to this node. All requests of a client then share the same strings,
// which saves memory because each stored branch keeps its client's id.
type callerCache map[ext.Forwarded]coordinator.Caller

// lookup returns the client that the head map of a forwarded request names.
func (c callerCache) lookup(head map[string]string) coordinator.Caller {
	key := ext.ParseForwarded(head)
	if caller, ok := c[key]; ok {
		return caller
	}
	if len(c) >= maxCallers {
		clear(c)
	}

	// Copy the strings, because the cache outlives the request.
	key.ClientID = strings.Clone(key.ClientID)
	key.Group = strings.Clone(key.Group)
	c[key] = coordinator.Caller{
		ClientID: key.ClientID, ApplicationID: peers.ApplicationOf(key.ClientID), Group: key.Group, Qiao: key.Extended, OwnOnly: key.OwnOnly,
	}
	return c[key]
}
