package cluster

import (
	"strings"

	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/peers"
)

// maxCallers caps the clients of one link that are remembered.
const maxCallers = 4096

// callers reads whom forwarded requests are from. It remembers who was read, so that all that is
// kept of a client, such as its id in each of its branches, is one text.
type callers map[ext.Forwarded]coordinator.Caller

// of reads the caller of a forwarded request.
func (c callers) of(head map[string]string) coordinator.Caller {
	key := ext.ParseForwarded(head)
	if caller, ok := c[key]; ok {
		return caller
	}
	if len(c) >= maxCallers {
		clear(c)
	}
	key.ClientID, key.Group = strings.Clone(key.ClientID), strings.Clone(key.Group)
	c[key] = coordinator.Caller{
		ClientID: key.ClientID, ApplicationID: peers.ApplicationOf(key.ClientID), Group: key.Group, Qiao: key.Extended, OwnOnly: key.OwnOnly,
	}
	return c[key]
}
