# A shop's pipeline: moldau apply -f shop.yaml, and then moldau run shop.yaml as the user shop.
run: {user: shop, metricsAddress: "127.0.0.1:9645"}
users:
  - {name: shop, password: {env: SHOP_PASSWORD}}

sources:
  - {name: shop, dsn: {env: SHOP_DSN}, tables: [orders, customers], partitions: 3}

hooks:
  - {name: stripe, to: stripe, verify: stripe, secret: {env: STRIPE_SECRET}, key: .value.id}

pipes:
  - name: customers
    topics: shop.public.customers
    to: customers
    map: '.value |= {id, country, email: (.email | hmac($salt))}'
    secret: {salt: {env: SALT}}
  - name: orders
    topics: shop.public.orders
    to: if .value.country == "DE" then "orders.eu" else "orders.world" end
    map: .value |= {id, customer_id, total, version, placed}
    mode: table # an order that moves is deleted where it was
    destinations: [orders.eu, orders.world]
  - name: payments
    topics: stripe
    to: payments
    filter: .value.type == "charge.succeeded"
    map: '.value |= {id, order_id: .data.object.metadata.order, cents: .data.object.amount}'
    rejects: stripe.rejected

deliveries:
  - name: partner
    topic: orders.eu
    url: https://partner.example/orders/\(.key.id)
    method: PUT
    headers: {Authorization: {env: PARTNER_TOKEN}}
    rate: 100/m

sinks:
  - name: warehouse
    dsn: {env: WAREHOUSE_DSN}
    topics: [customers, payments, orders.eu=orders_eu, orders.world=orders_world]
