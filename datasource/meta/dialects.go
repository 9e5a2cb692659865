package meta

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// catalogue holds the queries and functions that read the system catalogue of one kind of database. A field is empty if
// the database lacks the feature.
type catalogue struct {
	// readTable reads the definition of a table.
	readTable func(context.Context, Queryer, tableName) (*schema.Table, error)
	// versionQuery is a query for a number that changes with every migration. It is cheap enough to run for every lookup.
	versionQuery string
	// watch chooses the indicators for a table, on databases without a versionQuery.
	// An indicator is a cheap query whose result changes when the table is migrated.
	// If readAhead is set, watch also queues the queries of readTable and rights on
	// conn, so that they can share a round trip with the indicators.
	watch func(ctx context.Context, conn *prefetcher, n tableName, readAhead bool) (*watch, error)
	// rights returns the hazards that result from privileges that the user lacks on
	// a table. A hazard is a reason why some changes of the table could not be
	// rolled back.
	rights func(context.Context, Queryer, tableName) ([]schema.Hazard, error)
	// explainsWrites is set if reading a table runs EXPLAIN on writes, which a read-only session rejects.
	explainsWrites bool
	// view returns the defining query of a view that the database can update automatically.
	view func(context.Context, Queryer, tableName) ([][]any, error)
	// anyView returns the defining query of any view, and "true" if it applies the policies of its caller.
	anyView func(context.Context, Queryer, tableName) ([][]any, error)
	// readFunction reads the functions with a given name, and readRelation the calls that reading a view or table makes.
	readFunction, readRelation func(context.Context, Queryer, sqlparse.Call) (Function, error)
	// readOnlyRemedy tells the user how to declare that a function does not write.
	readOnlyRemedy string
	// expressionsQuery is the query of expressionHazards.
	expressionsQuery string
	// versionsQuery is the query of FunctionVersionOf. For each overload, it returns a text that changes with the
	// definition, whether the body is hidden, and whether a snapshot shows a replaced definition.
	versionsQuery string
	// bodiesQuery is the query for function bodies that FunctionReads uses, and allBodiesQuery is the query that
	// EffectsOf uses.
	bodiesQuery, allBodiesQuery string
	// implicitQuery is the query for ReadImplicitCalls.
	implicitQuery string
	// routineBodiesQuery is the query for the bodies of functions and procedures that WrittenTables uses.
	routineBodiesQuery string
	// resolvesInOwnSchema is set if the names in a routine's body belong to the routine's schema, whoever calls it.
	resolvesInOwnSchema bool
	// isSystem reports whether a table belongs to the database system itself.
	isSystem func(ctx context.Context, conn Queryer, schemaName, table string) (bool, error)
	// allFunctionsQuery returns, for each stored function, its name, whether it is
	// allowed to write, whether it must be assumed to write regardless of its text,
	// and its text.
	allFunctionsQuery string
	// readConstraints returns the definitions of a table's constraints for sqlparse.Constraints, in the last column of each
	// row. It returns no rows if the user may not read them.
	readConstraints func(context.Context, Queryer, tableName, *schema.Table) ([][]any, error)
}

// catalogues holds the catalogue of each dialect. The entry for MySQL lacks readTable and watch. newCatalogue adds
// them, because they keep state for one Cache.
var catalogues = map[schema.Dialect]catalogue{
	schema.MySQL: {
		rights: mysqlRightsHazards, explainsWrites: true, view: readMySQLView, readFunction: readMySQLFunction, readRelation: readMySQLRelation,
		readConstraints: readMySQLConstraints, allFunctionsQuery: mysqlAllFunctionsQuery,
		readOnlyRemedy: "if it only reads, or gives out numbers, declare it READS SQL DATA",
		bodiesQuery:    mysqlBodies, allBodiesQuery: mysqlAllBodies, isSystem: isMySQLSystemTable, versionsQuery: mysqlFunctionVersions,
		routineBodiesQuery: mysqlRoutineBodies, resolvesInOwnSchema: true, anyView: readAnyMySQLView,
	},
	schema.PostgreSQL: {
		readTable: readPostgres, watch: postgresWatch, rights: postgresRightsHazards, view: readPostgresView,
		readFunction: readPostgresFunction, readRelation: readPostgresRelation, readOnlyRemedy: "if it only reads, declare it STABLE",
		readConstraints: readPostgresConstraints, allFunctionsQuery: postgresAllFunctionsQuery, expressionsQuery: postgresExpressionsQuery,
		bodiesQuery: postgresBodies, allBodiesQuery: postgresAllBodies, isSystem: isPostgresSystemTable, versionsQuery: postgresFunctionVersions,
		routineBodiesQuery: postgresRoutineBodies, implicitQuery: postgresImplicitQuery, anyView: readAnyPostgresView,
	},
	schema.SQLite: {readTable: readSQLite, anyView: readAnySQLiteView, versionQuery: "PRAGMA main.schema_version", readConstraints: readSQLiteConstraints, isSystem: isSQLiteSystemTable},
}

// newCatalogue returns the catalogue for one Cache.
func newCatalogue(d schema.Dialect) catalogue {
	c := catalogues[d]
	if d == schema.MySQL {
		m := &mysqlReader{everywhere: newReferenceFinder(anyDatabase), nearby: newReferenceFinder(ownDatabase)}
		c.readTable = m.readTable
		c.watch = m.watch
	}
	return c
}
