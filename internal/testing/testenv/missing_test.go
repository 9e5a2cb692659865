package testenv_test

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// recorder is a fake testing.TB that records whether the test was failed or skipped.
type recorder struct {
	testing.TB
	failed, skipped string
}

func (r *recorder) Helper() {}

func (r *recorder) Fatalf(format string, args ...any) {
	r.failed = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func (r *recorder) Skip(args ...any) {
	r.skipped = fmt.Sprint(args...)
	runtime.Goexit()
}

// record runs a helper that may end its test.
func record(t *testing.T, helper func(testing.TB)) *recorder {
	r := &recorder{TB: t}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		helper(r)
	}()
	<-ended
	return r
}

// No suite may be left out unnoticed. If the run requires every suite, a missing program fails the test. Otherwise the
// test is skipped, and the final summary of "make integration" names it.
func TestWhatIsMissingFailsOrIsReported(t *testing.T) {
	report := filepath.Join(t.TempDir(), "report")
	t.Setenv("QIAO_SKIP_REPORT", report)
	for _, test := range []struct {
		ci, requireAll string
		fails          bool
	}{{"", "", false}, {"false", "0", false}, {"true", "", true}, {"", "1", true}} {
		t.Setenv("CI", test.ci)
		t.Setenv("QIAO_REQUIRE_ALL", test.requireAll)
		r := record(t, func(t testing.TB) { testenv.Missing(t, "a server", "install it") })
		if test.fails {
			require.Contains(t, r.failed, "a server is missing")
			require.Contains(t, r.failed, "install it")
			require.Empty(t, r.skipped)
			continue
		}
		require.Empty(t, r.failed)
		require.Contains(t, r.skipped, "install it")
		text, err := os.ReadFile(report)
		require.NoError(t, err)
		require.Contains(t, string(text), r.skipped+"\n")
	}
}
