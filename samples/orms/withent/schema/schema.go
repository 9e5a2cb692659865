// Package schema is the model from which ent generates the package entgen.
//
// It has two entities with one association of each kind. Run go generate in the package above.
package schema

import (
	"entgo.io/ent"
	"entgo.io/ent/schema/edge"
	"entgo.io/ent/schema/field"
)

// Customer has orders, friends and a spouse.
type Customer struct{ ent.Schema }

// Fields returns the fields of a customer.
func (Customer) Fields() []ent.Field {
	return []ent.Field{
		field.String("name").NotEmpty().MaxLen(100),
		field.String("email").Unique().MaxLen(100),
		field.Int("visits").Default(0),
		field.Strings("notes").Optional(),
		field.Time("born").Optional().Nillable(),
	}
}

// Edges returns the associations of a customer.
func (Customer) Edges() []ent.Edge {
	return []ent.Edge{
		edge.To("orders", Order.Type),
		edge.To("friends", Customer.Type),
		edge.To("spouse", Customer.Type).Unique(),
	}
}

// Order belongs to a customer.
type Order struct{ ent.Schema }

// Fields returns the fields of an order.
func (Order) Fields() []ent.Field {
	return []ent.Field{
		field.String("product").MaxLen(50),
		field.Float("price").Default(0),
		field.Enum("status").Values("open", "shipped").Default("open"),
	}
}

// Edges returns the associations of an order.
func (Order) Edges() []ent.Edge {
	return []ent.Edge{edge.From("customer", Customer.Type).Ref("orders").Unique()}
}
