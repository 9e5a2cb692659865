//go:build linux

package javaclient

import (
	"cmp"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
)

const module = "../../java"

// TestMavenVerifiesTheModule makes Maven run the format check, Error Prone and the unit tests.
func TestMavenVerifiesTheModule(t *testing.T) {
	testenv.NeedJava(t)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir+"/src", os.DirFS(module+"/src"))) // so that go test's cache depends on the files
	pom, err := os.ReadFile(module + "/pom.xml")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(dir+"/pom.xml", pom, 0o600))
	verify := exec.CommandContext(t.Context(), "mvn", "-B", "-q", "-Pchecks", "-f", dir, "verify")
	verify.Env = append(os.Environ(), "MAVEN_OPTS="+testenv.MavenOptions+" "+os.Getenv("MAVEN_OPTS"))
	out, err := verify.CombinedOutput()
	require.NoError(t, err, "%s\nin the directory java, mvn spotless:apply formats, and mvn verify shows warnings", out)
}

// vectors returns the test vectors in a file that the Java module's unit tests also read.
func vectors(t *testing.T, name string) (lines [][]string) {
	text, err := os.ReadFile(module + "/src/test/resources/" + name)
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "#") {
			lines = append(lines, strings.Split(strings.TrimSpace(line), "|"))
		}
	}
	require.NotEmpty(t, lines)
	return lines
}

func TestGoSpeaksTheTextsOfTheStarter(t *testing.T) {
	for _, v := range vectors(t, "receipts.csv") {
		const overrun = 40 // Within subtracts this from the room that it is given
		room, err := strconv.Atoi(v[1])
		require.NoError(t, err)
		text := ""
		if r, ok := ext.ParseReceipt(v[0]); ok && r.Transaction == 42 {
			text = r.Within(room + overrun)
		}
		assert.Equal(t, v[2], cmp.Or(text, "none"), v[0])
	}
	for _, v := range vectors(t, "calls.csv") {
		c := ext.ParseCall(v[0])
		assert.Equal(t, v[1:], []string{c.Path, strconv.FormatBool(c.Checked)}, v[0])
	}
	for _, v := range vectors(t, "escapes.csv") {
		assert.Equal(t, v[1], url.PathEscape(v[0]))
	}
}
