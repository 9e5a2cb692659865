//go:build linux

package javaclient

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// An unmodified client of Seata 0.6.1 sends frames of version 0, and always merges its requests.
func TestUnmodifiedJavaClientOfVersion0(t *testing.T) {
	t.Parallel()
	testenv.NeedJava(t)
	tc := testenv.Qiao(t)
	classpath, err := javapeer.Compile("v0", "v0/src/main/java/qiao/Old.java")
	require.NoError(t, err)
	var out, log javapeer.Log
	java := testenv.Java(classpath, "--add-opens=java.base/java.lang=ALL-UNNAMED", // its proxies need the reflective access of Java 8
		"-Dservice.default.grouplist="+tc.Address(), "qiao.Old")
	java.Stdout, java.Stderr = &out, &log
	require.NoError(t, java.Start())
	killTimer := time.AfterFunc(testenv.StartTimeout, func() { _ = java.Process.Kill() })
	defer killTimer.Stop()
	require.NoError(t, java.Wait(), "%s\n%s", &out, &log)
	assert.Equal(t, []string{"Begin", "confirm", "Committed", "Begin", "cancel", "Rollbacked", "Begin"}, strings.Fields(out.String()))
	assert.Contains(t, tc.Log(), "version=0.6.1")
}
