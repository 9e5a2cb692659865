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

// The flag -write records the data that this version stores, in the directory of a new format.
var write = flag.String("write", os.Getenv(writeVariable), "directory below testdata to which to write what this version stores")

// writeVariable passes the value of -write to a test that runs in a separate process.
const writeVariable = "QIAO_TEST_WRITE"

// The formats that "qiao version" lists must be exactly the formats that have samples in testdata.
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
