package peers

import (
	"fmt"
	"strconv"
	"strings"
)

// Version is a Seata version, encoded as a number so that versions can be compared with < and >. It is 0 if the version
// is missing or unreadable.
type Version int64

// NewVersion returns the Version major.minor.patch. The minor and patch numbers take 20 bits each.
func NewVersion(major, minor, patch int64) Version {
	return Version(major<<40 | minor<<20 | patch)
}

// String formats the version as major.minor.patch.
func (v Version) String() string {
	const mask = 1<<20 - 1
	return fmt.Sprintf("%d.%d.%d", v>>40, (v>>20)&mask, v&mask)
}

// ParseVersion parses a version such as "2.5.0" or "2.6.0-SNAPSHOT". Like Seata, it ignores the suffix, and so treats a
// snapshot as the release that it will become. A text that does not begin with a number gives 0, the oldest version.
func ParseVersion(s string) Version {
	var parts [3]int64
	s, _, _ = strings.Cut(s, "-")
	// Split into one part more than needed, so that anything after the patch number
	// is cut off and ignored.
	for i, part := range strings.SplitN(s, ".", len(parts)+1) {
		if i == len(parts) {
			break
		}
		n, err := strconv.ParseUint(part, 10, 20)
		if err != nil {
			break
		}
		parts[i] = int64(n)
	}
	return NewVersion(parts[0], parts[1], parts[2])
}
