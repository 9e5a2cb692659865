// Package actiongen is the code generator behind "qiao gen tcc". It reads a Go file whose interface methods carry
// //qiao: annotations, and generates a file that registers those methods as TCC actions or as calls with a
// compensation. Mistakes in the source are reported with their line numbers. Start with [Generate].
//
// An annotation goes on the phase-one method and names the phase-two methods:
//
//	type Stock interface {
//		// Reserve sets pieces aside.
//		//qiao:tcc name=stock-reserve confirm=Take cancel=GiveBack timeout=5s attempts=3
//		Reserve(ctx context.Context, item string, count int) error
//		Take(ctx context.Context, item string, count int) error
//		GiveBack(ctx context.Context, item string, count int) error
//
//		//qiao:compensation name=stock-order compensate=CancelOrder
//		Order(ctx context.Context, order Order) (string, error)
//		CancelOrder(ctx context.Context, order Order) error
//	}
//
// If all methods of an action take a parameter tx *sql.Tx after ctx, the action is fenced: a table in the database
// makes each phase run at most once, and in sequence.
package actiongen
