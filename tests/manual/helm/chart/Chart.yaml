apiVersion: v2
name: shop
description: What most charts have, with hooks at every step
version: 0.1.0
