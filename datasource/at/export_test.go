package at

import (
	"database/sql"

	"github.com/qiao-tx/qiao/datasource/meta"
)

// TableCache returns the cache of table definitions.
func (r *Resource) TableCache() *meta.Cache { return r.source.Dialect.Tables() }

// PhaseTwo returns the connection pool of phase two.
func (r *Resource) PhaseTwo() *sql.DB { return r.phaseTwoPool.DB }

// Schemas returns the pool on which AT reads MySQL's schemas, or nil for other databases.
func (r *Resource) Schemas() *sql.DB {
	if !r.source.Dialect.Capabilities().CatalogSnapshots {
		return nil
	}
	return r.source.Side.DB
}
