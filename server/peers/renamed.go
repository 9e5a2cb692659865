package peers

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// maxHintResources limits the number of resources that renameHint lists.
const maxHintResources = 3

// renameHint returns a hint to append to the error about a resource that no client serves. The hint names the branch's
// client, and lists the resources of the same kind that its application does serve.
//
// It helps an operator who has changed a database's address, and with it the resource ID. That operator sees the
// service running, and would not otherwise understand the error.
func (r *Registry) renameHint(resource, clientID string) (text string) {
	application, _ := splitClientID(clientID)
	if clientID != "" {
		text = ", for a branch of " + clientID
	} else {
		application, _, _ = strings.Cut(resource, "#") // A saga's resource ID is application#group.
		if application == "" {
			return ""
		}
	}

	var names []string
	r.mu.RLock()
	for key, h := range r.hosts {
		if key.application != application {
			continue
		}
		for other := range h.resources {
			if other == "" || kindOf(other) != kindOf(resource) {
				continue
			}
			name := protocol.HideCredentials(other)
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	r.mu.RUnlock()
	if len(names) == 0 {
		return text
	}
	slices.Sort(names)
	return text + fmt.Sprintf("; %s is connected and serves %s: if that is the same resource under another name, let it have the old name, as by datasource.Config.ResourceID in Go or the JDBC URL in Java",
		application, strings.Join(names[:min(len(names), maxHintResources)], ", "))
}

// kindOf classifies a resource by its ID. It returns the database family, "saga", or "" for anything else, such as a
// TCC action.
func kindOf(resource string) string {
	if d, ok := databaseOf(resource); ok {
		return d.family
	}
	if strings.Contains(resource, "#") {
		return "saga"
	}
	return ""
}
