// Package tenants tests an application that has a data source for each tenant, on database servers that allow fewer
// connections than there are tenants. "make tenants" runs it with 500 tenants and the servers' default limits.
package tenants
