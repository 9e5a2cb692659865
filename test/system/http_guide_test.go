//go:build unix

package system

import (
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func commandsOf(t *testing.T, page string) (script string) {
	text, err := os.ReadFile(page)
	require.NoError(t, err)
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllSubmatch(text, -1) {
		script += string(block[1])
	}
	return script
}

func TestCommandsOfTheGuide(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for _, tool := range []string{"curl", "openssl", "python3"} {
		if _, err := exec.LookPath(tool); err != nil {
			testenv.Missing(t, tool, "apt-get install "+tool)
		}
	}
	script := commandsOf(t, "../../docs/http.md")
	require.Equal(t, script, commandsOf(t, "../../docs/zh/http.md"))
	server := testenv.FreeAddress(t)
	_, port, _ := net.SplitHostPort(testenv.FreeAddress(t))
	script = strings.NewReplacer("qiao server", `"$0" server --listen `+server, "127.0.0.1:8091", server, "9000", port).Replace(script)
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", "trap 'kill $(jobs -p); wait' EXIT\n"+script, testenv.QiaoProgram(t))
	cmd.Dir, cmd.Env, cmd.Stderr = t.TempDir(), []string{"PATH=" + os.Getenv("PATH")}, t.Output()
	out, err := cmd.Output()
	require.NoError(t, err, "%s", out)
	require.Regexp(t, `(?s)try \d+ \{"lamps":2}.*confirm \d+ \{"lamps":2}.*"decision":"commit","done":true`, string(out))
}

func TestBench(t *testing.T) {
	t.Parallel()
	address := testenv.FreeAddress(t)
	server := testenv.Qiao(t, "--http-allow", "http://"+address, "--http-secret-file", file(t, secret))
	cmd := exec.CommandContext(t.Context(), testenv.QiaoProgram(t), "bench", "--target", server.Address(), "--http", address,
		"--duration", "200ms", "--concurrency", "2", "--json")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	require.NoError(t, err)
	var report struct{ Ratio float64 }
	require.NoError(t, json.Unmarshal(out, &report))
	require.Positive(t, report.Ratio)
}
