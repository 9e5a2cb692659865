package storage

import (
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

const (
	// resourcesEnd shows that a store has not truncated LabelResources.
	resourcesEnd = "_"
	// maxResources bounds the label's bytes. It has room for about thirty resources.
	maxResources = 240
)

// resourceTag is a short hash of a resource id as operators see it.
func resourceTag(id string) string {
	return strconv.FormatUint(uint64(crc32.ChecksumIEEE([]byte(protocol.HideCredentials(id)))), 36) + "."
}

// WithResources adds LabelResources, unless there are too many. The steps of a saga are no resources.
func (l Labels) WithResources(branches []Branch) Labels {
	var tags string
	for i := range branches {
		if branches[i].Type == protocol.TypeSaga {
			continue
		}
		if tag := resourceTag(branches[i].ResourceID); !strings.Contains(tags, tag) {
			tags += tag
		}
		if len(tags) > maxResources {
			return l
		}
	}
	return l.With(LabelResources, tags+resourcesEnd)
}

// MayHaveResource reports false only if the transaction certainly had no branch on a resource.
func (l Labels) MayHaveResource(id string) bool {
	tags := l.Get(LabelResources)
	return !strings.HasSuffix(tags, resourcesEnd) || strings.Contains(tags, resourceTag(id))
}
