package dubbo_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// go.mod requires the oldest supported dubbo-go, and replaces it with the newest. This test drops the replacement.
func TestWithTheOldestDubboGo(t *testing.T) {
	testenv.Integration(t)
	testenv.UsesTree()
	dir := t.TempDir()
	for _, name := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	skipped := t.Name() +
		"|TestSetupKeepsAnAttachedHTTPHandler" + // 3.3.1 cannot attach a handler.
		"|TestOneTrace/dubbo" + // Over dubbo, 3.3.1's own filter for OpenTelemetry does not find the caller's trace.
		"|TestWhereTheProviderFilterIsNamed/tri" // 3.3.1 answers 404 for the second service, which has no filter of Qiao's.
	modfile := "-modfile=" + filepath.Join(dir, "go.mod")
	for _, args := range [][]string{
		{"mod", "edit", modfile, "-dropreplace=dubbo.apache.org/dubbo-go/v3"},
		{"test", modfile, "-mod=mod", "-vet=off", "-skip=" + skipped, ".", "./internal/dubboerr"},
		{"build", modfile, "-mod=mod", "./sagaservice"}, // Its tests need 3.3.2's exceptions, and generic calls over triple.
	} {
		out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
}
