//go:build !go1.27

package wrap

import "database/sql/driver"

// scanning returns r unchanged. Before Go 1.27, drivers cannot scan values into their destinations; database/sql always
// does that.
func scanning(r *OwnedRows) driver.Rows { return r }

// Scanning returns r unchanged, because drivers cannot scan values themselves before Go 1.27.
func (r *KeptRows) Scanning(Decode) driver.Rows { return r }
