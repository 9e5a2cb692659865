package tidy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestJavaPassesCheckstyle(t *testing.T) {
	testenv.NeedJava(t)
	pom, err := os.ReadFile("testdata/checkstyle/pom.xml")
	require.NoError(t, err)
	classpath, err := testenv.MavenClasspath(pom)
	require.NoError(t, err)
	names, err := exec.CommandContext(t.Context(), "git", "-C", root, "ls-files", "*.java").Output()
	require.NoError(t, err)
	arguments := []string{"com.puppycrawl.tools.checkstyle.Main", "-c", "testdata/checkstyle/rules.xml"}
	for name := range strings.FieldsSeq(string(names)) {
		file := filepath.Join(root, name)
		require.FileExists(t, file) // makes go test's cached result depend on the file
		arguments = append(arguments, file)
	}
	out, err := testenv.Java(classpath, arguments...).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
