"""Real applications in one vhost, under the permissions that Warren suggests for them."""
