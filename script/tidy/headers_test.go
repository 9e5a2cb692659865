package tidy

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

var lower = flag.Bool("lower", false, "remove from "+allowanceFile+" what the files do not use")

func TestTheAllowanceOnlyShrinks(t *testing.T) {
	const twoHeaders = "package p\n\nfunc f() {\n\tif n++; n > 1 {\n\t} else if n--; n > 1 {\n\t}\n}\n"
	lowered, err := loweredAllowance(files(
		"-- " + allowanceFile + " --\nabove.go 1\nbelow.go 3\nclean.go 1\ngone.go 1\n" +
			"-- above.go --\n" + twoHeaders + "-- below.go --\n" + twoHeaders + "-- new.go --\n" + twoHeaders + "-- clean.go --\npackage p\n"))
	require.NoError(t, err)
	require.Equal(t, allowanceComment+"above.go 1\nbelow.go 2\n", lowered)

	if *lower {
		lowered, err := loweredAllowance(os.DirFS(root))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(root, allowanceFile), []byte(lowered), 0o644))
	}
}

func TestADamagedAllowanceIsRefused(t *testing.T) {
	_, err := Check(files("-- "+allowanceFile+" --\np/p.go many\n"), module, nil)
	require.ErrorContains(t, err, `want a file and a number, got "p/p.go many"`)
}
