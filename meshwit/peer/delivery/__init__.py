"""Jobs that outlive their submitter: what is sent ahead, and how their results reach their destination."""
