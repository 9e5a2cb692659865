package coordinator

import "github.com/qiao-tx/qiao/protocol/ext"

// Hazard reports a hazard that the coordinator has found itself.
func (c *Coordinator) Hazard(h ext.Hazard) { c.cfg.Hazards.Add("", h, 1) }
