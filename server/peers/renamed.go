package peers

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// maxNames caps the resources that renamed lists.
const maxNames = 3

// renamed says whose branch waits for a resource that nobody serves, and which resources of the same kind the
// application does serve: whoever has changed the address of a database sees the service run, and does not
// understand what is missing.
func (r *Registry) renamed(resource, clientID string) (text string) {
	application, _ := splitClientID(clientID)
	if clientID != "" {
		text = ", for a branch of " + clientID
	} else if application, _, _ = strings.Cut(resource, "#"); application == "" { // a saga's is application#group
		return ""
	}
	var names []string
	r.mu.RLock()
	for key, h := range r.hosts {
		if key.application != application {
			continue
		}
		for other := range h.resources {
			if other != "" && kindOf(other) == kindOf(resource) && !slices.Contains(names, protocol.HideCredentials(other)) {
				names = append(names, protocol.HideCredentials(other))
			}
		}
	}
	r.mu.RUnlock()
	if len(names) == 0 {
		return text
	}
	slices.Sort(names)
	return text + fmt.Sprintf("; %s is connected and serves %s: if that is the same resource under another name, let it have the old name, as by datasource.Config.ResourceID in Go or the JDBC URL in Java",
		application, strings.Join(names[:min(len(names), maxNames)], ", "))
}

// kindOf tells databases, sagas and actions apart by their ids.
func kindOf(resource string) string {
	if d, ok := databaseOf(resource); ok {
		return d.family
	}
	if strings.Contains(resource, "#") {
		return "saga"
	}
	return ""
}
