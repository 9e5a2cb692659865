package storage

import (
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// This file lets operators search finished transactions by resource. A transaction's
// branches are deleted in phase two, so the decision stores short hashes of their
// resource ids in LabelResources, one of the transaction's name-value labels. Its
// value looks like "1x3k9f.b07z2c._": each hash is in base 36, and ends with a dot.
const (
	// resourcesEnd terminates the value of LabelResources. If it is missing, the label was truncated.
	resourcesEnd = "_"
	// maxResourcesBytes limits the size of LabelResources, in bytes. That is enough for about thirty resources.
	maxResourcesBytes = 240
)

// resourceTag returns a short hash of a resource id. It hashes the id without its credentials, because operators see
// and search for that form.
func resourceTag(id string) string {
	checksum := crc32.ChecksumIEEE([]byte(protocol.HideCredentials(id)))
	return strconv.FormatUint(uint64(checksum), 36) + "."
}

// WithResources returns l with LabelResources set to the hashes of the branches' resources. It returns l unchanged if
// there are too many resources. Saga steps are not counted as resources.
func (l Labels) WithResources(branches []Branch) Labels {
	var tags string
	for i := range branches {
		if branches[i].Type == protocol.TypeSaga {
			continue
		}
		if tag := resourceTag(branches[i].ResourceID); !strings.Contains(tags, tag) {
			tags += tag
		}
		if len(tags) > maxResourcesBytes {
			return l
		}
	}
	return l.With(LabelResources, tags+resourcesEnd)
}

// MayHaveResource reports whether the transaction may have had a branch on the given resource. A result of false is
// certain. A result of true may be due to a hash collision, or to a missing or truncated label.
func (l Labels) MayHaveResource(id string) bool {
	tags := l.Get(LabelResources)
	return !strings.HasSuffix(tags, resourcesEnd) || strings.Contains(tags, resourceTag(id))
}
