package sqlerr

// Rejected reports whether the error of a statement that commits by itself proves that it has changed nothing. Any other
// error may have occurred during the commit, which leaves the outcome unknown.
func Rejected(err error) bool {
	if Duplicate(err) || BadValue(err) || LockTimeout(err) || Deadlock(err) || NoTable(err) || Denied(err) || ReadOnly(err) || UnsafeUpdate(err) {
		return true
	}
	return errorClass{
		mysql: []uint16{
			1054, 1064, 1093, 1235, 1295, 1442, // an unknown column, or a form of statement that the server does not accept
			1104, 1143, 1267, 1615, // max_join_size, a column's privilege, mixed collations, an outdated prepared statement
			1364, 1451, 1452, 1644, // a missing default, a foreign key, a trigger's SIGNAL
		},
		// PostgreSQL does not cancel a commit once it has begun to write its record.
		states: []string{"0A", "21", "23", "26", "27", "42", "44", "54", "55", "57014", "P0"},
	}.matches(err)
}

// UnsafeUpdate reports whether MySQL's sql_safe_updates has refused a statement.
func UnsafeUpdate(err error) bool { return MySQLNumber(err) == 1175 }
