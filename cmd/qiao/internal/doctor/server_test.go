package doctor

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDoctorTellsOfAnUnfinishedUpgrade(t *testing.T) {
	t.Parallel()
	var d doctor
	d.checkVersions(map[string][]string{"v1.4.0": {"10.0.0.5:8091", "10.0.0.6:8091"}})
	require.Empty(t, d.findings)
	d.checkVersions(map[string][]string{"v1.4.0": {"10.0.0.6:8091"}, "v1.3.0": {"10.0.0.5:8091", "10.0.0.7:8091"}})
	require.Len(t, d.findings, 1)
	require.Equal(t, "the servers run different versions: v1.3.0 (10.0.0.5:8091, 10.0.0.7:8091); v1.4.0 (10.0.0.6:8091)", d.findings[0].Found)
	require.True(t, d.findings[0].OK, "an upgrade is no problem")
}
