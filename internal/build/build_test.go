package build

import (
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/assert"
)

// The build information that the Go tool records depends on how the program was built.
func TestWhatAProgramKnowsOfItsBuild(t *testing.T) {
	const commit = "0123456789abcdef0123456789abcdef01234567"
	inCheckout := []debug.BuildSetting{{Key: "vcs.revision", Value: commit}, {Key: "vcs.modified", Value: "false"}}
	changed := []debug.BuildSetting{{Key: "vcs.revision", Value: commit}, {Key: "vcs.modified", Value: "true"}}
	for _, c := range []struct {
		how           string
		main          debug.Module
		settings      []debug.BuildSetting
		version, from string
		modified      bool
		requirable    bool
	}{
		{"go install of a release", debug.Module{Version: "v1.2.3", Sum: "h1:x"}, nil, "v1.2.3", "", false, true},
		{"go install of a commit", debug.Module{Version: "v0.0.0-20261221100000-0123456789ab", Sum: "h1:x"}, nil,
			"v0.0.0-20261221100000-0123456789ab", "0123456789ab", false, true},
		{"a release's archive", debug.Module{Version: "v1.3.0-rc.1"}, inCheckout, "v1.3.0-rc.1", commit, false, true},
		{"make build", debug.Module{Version: "v1.2.4-0.20261221100000-0123456789ab"}, inCheckout, "v1.2.4-0.20261221100000-0123456789ab", commit, false, false},
		{"make build with changes", debug.Module{Version: "v1.2.3+dirty"}, changed, "v1.2.3+dirty", commit, true, false},
		{"no version control", debug.Module{Version: "(devel)"}, nil, "(devel)", "", false, false},
		{"a test", debug.Module{}, nil, "(devel)", "", false, false},
	} {
		i := describe(&debug.BuildInfo{Main: c.main, Settings: c.settings})
		assert.Equal(t, c.version, i.Version, c.how)
		assert.Equal(t, c.from, i.Commit, c.how)
		assert.Equal(t, c.modified, i.Modified, c.how)
		assert.Equal(t, c.requirable, i.Requirable(), c.how)
	}
}

func TestHowABuildIsPrinted(t *testing.T) {
	i := Info{Version: "v1.2.3", Commit: "0123", Modified: true, Go: "go1.26.8", Platform: "linux/arm64", WritesFormat: 3, ReadsFormats: []int{1, 2, 3}}
	assert.Equal(t, `qiao v1.2.3
commit       0123, with changes
Go           go1.26.8
platform     linux/arm64
stored data  writes format 3, reads 1 2 3
`, i.String())
	assert.Contains(t, Read().String(), "commit       unknown\nGo           "+runtime.Version())
}
