package datasource

import (
	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/internal/preset"
	"github.com/qiao-tx/qiao/rm"
)

// Safeguard is one safe default of a preset, or several of them joined with |. A
// preset is a numbered set of such defaults that a client turns on. Package client
// has the values, such as client.StrictWrites. List safeguards in Config.Without to
// turn them off for one database.
type Safeguard = preset.Safeguard

// withPreset applies the preset of c's client. Package at applies the safeguards that concern AT alone.
func (cfg Config) withPreset(c rm.Coordinator) Config {
	safeguards := capability.Safeguards(c) &^ cfg.Without
	if safeguards.Has(preset.StrictWrites) && cfg.Strict == StrictOff {
		cfg.Strict = StrictRefuse
	}
	if cfg.AlsoXA { // XA branches could not provide these guarantees for reads.
		cfg.Without |= preset.LockedReads | preset.CommittedReads
	}
	return cfg
}
