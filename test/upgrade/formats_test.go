package upgrade

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/build"
)

// -write records what this version stores, in the directory of a new format.
var write = flag.String("write", os.Getenv(writeVariable), "directory below testdata to which to write what this version stores")

// writeVariable hands -write to a test that runs in a process of its own.
const writeVariable = "QIAO_TEST_WRITE"

// qiao version names the formats of which there are samples here.
func TestVersionNamesTheFormatsThatAreTested(t *testing.T) {
	dirs, err := filepath.Glob("testdata/format*")
	require.NoError(t, err)
	var want []string
	for _, format := range build.Read().ReadsFormats {
		want = append(want, fmt.Sprintf("testdata/format%d", format))
	}
	assert.ElementsMatch(t, want, dirs)
	assert.Contains(t, want, fmt.Sprintf("testdata/format%d", build.Read().WritesFormat))
}
