package coordinator

import "github.com/qiao-tx/qiao/protocol/ext"

// Hazard reports a hazard that the coordinator has found itself. application has begun the transaction; it is empty
// once that has finished.
func (c *Coordinator) Hazard(application string, h ext.Hazard) { c.cfg.Hazards.Add(application, h, 1) }
