package sqlparse

// Refuse returns the error for a statement that AT cannot protect. reason names the unsupported construct, and remedy
// suggests an alternative.
func Refuse(reason, remedy string) *Unsupported {
	return &Unsupported{Reason: reason, Remedy: remedy}
}

// Reasons and remedies that several refusals share.
const (
	ReasonGroups = "FOR UPDATE with LIMIT, or with a WHERE that may select other rows when it runs again, of rows that are grouped or made distinct"
	ReasonInto   = "SELECT … INTO"
	ReasonJoin   = "a join or several tables"

	RemedyOutside   = "run it outside the global transaction"
	RemedyOneTable  = "write one statement for each table, naming the rows by primary key"
	RemedyPlain     = "use a plain INSERT, or a SELECT … FOR UPDATE followed by INSERT or UPDATE"
	RemedyArgument  = "compute the value first and pass it as an argument"
	RemedyReadFirst = "read the rows first with SELECT … FOR UPDATE, then name them by primary key"
	RemedyTx        = "use the transaction methods of database/sql"
	RemedyValues    = "read the rows first, then insert them with VALUES"
	RemedyOwnSelect = "put FOR UPDATE on a SELECT of its own"
	RemedyLockFirst = "lock the rows with a SELECT of their primary keys first"
	RemedyInto      = "read the rows and use them in your program"
	remedyPlainOr   = "leave the OR clause out"
	remedySelect    = "write a SELECT … FROM the table … FOR UPDATE"
)
