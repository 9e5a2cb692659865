package coordinator

import "github.com/qiao-tx/qiao/protocol/ext"

// Hazard records a hazard (a sign that a transaction may not be atomic) that the coordinator has detected. application
// is the application that began the transaction, or empty if the transaction has already finished.
func (c *Coordinator) Hazard(application string, h ext.Hazard) { c.cfg.Hazards.Add(application, h, 1) }
