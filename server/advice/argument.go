package advice

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// Argument returns the argument that phase two of a TCC branch or a compensable call receives. It returns "" for other
// branch types. The metadata that clients add is removed. This matters because the metadata includes the header values
// of an HTTP branch, which must never be shown.
func Argument(b *storage.Branch) string {
	if b.Type != protocol.TypeTCC && b.Type != protocol.TypeSagaAnnotation {
		return ""
	}
	var data struct{ ActionContext map[string]json.RawMessage }
	cancelOnly, _ := ext.ParseCancelOnly(b.ApplicationData)
	if json.Unmarshal([]byte(cancelOnly.Data), &data) != nil || data.ActionContext == nil {
		return cancelOnly.Data
	}
	// An argument that is not a JSON object is stored under this one key. An
	// object's members are instead mixed with the metadata.
	if scalar, ok := data.ActionContext["qiao::argument"]; ok {
		return string(scalar)
	}
	metadata := []string{"action-start-time", "host-name", "actionName", "useTCCFence"}
	maps.DeleteFunc(data.ActionContext, func(key string, _ json.RawMessage) bool {
		return strings.HasPrefix(key, "sys::") || slices.Contains(metadata, key)
	})
	text, _ := json.Marshal(data.ActionContext) // cannot fail: the values have just been parsed
	return string(text)
}
