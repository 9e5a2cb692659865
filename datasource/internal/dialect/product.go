package dialect

import "regexp"

// imitatorNames matches the names of products that speak MySQL's protocol, but are neither MySQL nor MariaDB.
var imitatorNames = regexp.MustCompile(`(?i)OceanBase|seekdb|TiDB|Vitess|ShardingSphere|ProxySQL`)

// ImitatesMySQL reports whether a version string belongs to a product that only imitates MySQL. That is either a server
// with its own implementation of ROW_COUNT and PREPARE, or a proxy that stops sharing a connection once it has seen a
// user variable.
func ImitatesMySQL(version string) bool { return imitatorNames.MatchString(version) }
