package peers

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
)

func TestANewProcessOnAnotherServerIsReported(t *testing.T) {
	const shared, local = "jdbc:mysql://db:3306/shop", "jdbc:mysql://localhost:3306/shop"
	w := newWorld()
	for _, step := range []struct {
		why, application, address, resource, servers string
		reports                                      int
	}{
		{"the first", "stock", "10.0.0.1:1", shared, "a@0", 0},
		{"a restart", "stock", "10.0.0.2:1", shared, "a@0", 0},
		{"an earlier release", "stock", "10.0.0.2:2", shared, "", 0},
		{"nonsense", "stock", "10.0.0.2:3", shared, "b@-5,c@0", 0},
		{"a namesake", "billing", "10.0.0.3:1", shared, "c@0", 0},
		{"a promotion", "stock", "10.0.0.4:1", shared, "b@0", 1},
		{"an idle process reconnects", "stock", "10.0.0.1:2", shared, "a@3600000", 0},
		{"a fail-back", "stock", "10.0.0.4:2", shared, "a@0", 1},
		{"the service has reported it", "stock", "10.0.0.4:3", shared, "b@0@1", 0},
		{"the files are known", "stock", "10.0.0.4:4", shared, "b@0@@f", 0},
		{"a restart with another id", "stock", "10.0.0.4:5", shared, "g@0@@f", 0},
		{"other files", "stock", "10.0.0.4:6", shared, "h@0@@i", 1},
		{"other files, reported", "stock", "10.0.0.4:7", shared, "j@0@1@k", 0},
		{"one machine", "stock", "10.0.0.1:3", local, "d@0", 0},
		{"another machine", "stock", "10.0.0.2:4", local, "e@0", 0},
	} {
		c := w.rm(t, step.application, step.address, step.resource)
		require.Len(t, c.Observe(step.resource, ext.Hello{Servers: step.servers}), step.reports, step.why)
		c.Close()
	}
}
